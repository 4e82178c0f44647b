---
namespace: dsi
name: cluster
version: 2.0.0
description: Installs, enrols and upgrades a DSI cluster, and applies its policy
# scripts/packaging/ansible-collection takes it from scripts/contact.conf.
repository: ""
readme: README.md
authors: [The DSI authors]
license: [GPL-2.0-only, Apache-2.0]
tags: [linux, security]
build_ignore: [.ansible, .ansible-lint]
