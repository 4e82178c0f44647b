---
galaxy_info:
  standalone: false
  description: Installs the packages
dependencies:
  - role: dsi.cluster.common
