"""The MkDocs hooks that build the documentation site. `mkdocs.yml` loads `hooks`."""
