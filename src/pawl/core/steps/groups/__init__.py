"""The steps that upgrade machine groups. They use only drivers and APIs, and never SSH."""
