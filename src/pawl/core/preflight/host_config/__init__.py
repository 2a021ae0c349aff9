"""The flags, configuration files and environment variables that components use on each host.

    file contents ──units, env, manifests, documents──> HostUse ──checks/in_use──> findings

Each setting is recorded with its file and line. This package only parses file contents;
`pawl.core.adapters.hosts.inuse` reads the files from the hosts.
"""
