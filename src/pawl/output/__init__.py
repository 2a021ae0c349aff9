"""Terminal and log output. Untrusted text is escaped so that it is never interpreted."""
