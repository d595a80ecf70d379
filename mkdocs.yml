# `mkdocs build` writes the manual to build/site, and `mkdocs serve` shows it. Both need `deploy/install-packages.sh docs`.
site_name: shardkv
site_dir: build/site
strict: true
use_directory_urls: false
hooks: [docs/site_hooks.py]
theme:
  name: material
  font: false # it would be loaded from another host
markdown_extensions:
  - pymdownx.superfences # code blocks inside lists
  - pymdownx.highlight
  - toc:
      permalink: true
