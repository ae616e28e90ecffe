---
galaxy_info:
  role_name: hadelect
  namespace: hadelect
  author: The hadelect maintainers
  description: Keeps exactly one batch scheduler running on a few head nodes
  license: Apache-2.0
  min_ansible_version: "2.15"
