---
galaxy_info:
  standalone: false
  description: Applies the policy
dependencies:
  - role: dsi.cluster.common
