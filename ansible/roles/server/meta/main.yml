---
galaxy_info:
  standalone: false
  description: Creates or joins the cluster as a server
dependencies:
  - role: dsi.cluster.common
