# `mkdocs build` writes the manual to build/site, and `mkdocs serve` shows it. Both need `deploy/install-packages.sh docs`.
site_name: shardkv
site_dir: build/site
strict: true
use_directory_urls: false
hooks: [docs/site_hooks.py]
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from another host
extra_css: [site.css]
markdown_extensions:
  - pymdownx.superfences # code blocks inside lists
  - pymdownx.highlight:
      noclasses: true
  - toc:
      permalink: true
