---
galaxy_info:
  author: The Shoal authors
  description: Installs and configures the Shoal agent
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
    - name: Ubuntu
      versions: [all]
    - name: EL
      versions: ["9"]
dependencies: []
