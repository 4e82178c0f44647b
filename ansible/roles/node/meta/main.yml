---
galaxy_info:
  standalone: false
  description: Enrols a node
dependencies:
  - role: dsi.cluster.common
