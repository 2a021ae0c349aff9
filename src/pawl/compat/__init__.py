"""Pre-upgrade compatibility checks: removed APIs and flags, release notes and add-ons."""
