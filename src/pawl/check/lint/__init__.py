"""The logic of `pawl lint` without I/O: a fast prefilter, the lint rules, and report formats.

    bytes ──peek──> no rule can match (most documents stop here)
              │
              └──> parse (adapters) ──> Node tree ──rules──> findings ──waive──> report ──render

`pawl.check.adapters.manifests` reads the files and parses the YAML.
"""
