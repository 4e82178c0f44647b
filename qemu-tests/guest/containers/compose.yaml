# Compose names these containers PROJECT-app-1 and PROJECT-db-1.
services:
  db:
    image: registry.example/team/shop:1
    command: [sh, -c, "dsi-traffic tcp-server --bind 0.0.0.0:5432 & dsi-traffic udp-server --bind 0.0.0.0:5432"]
    ports: ["7011:5432/tcp", "7011:5432/udp"]
    stop_signal: SIGKILL
  app:
    image: registry.example/team/shop:1
    command: [sleep, "86400"]
    depends_on: [db]
    stop_signal: SIGKILL
