"""Upgrade clusters through pull requests, in any CI system, without a server or webhook.

No Git hosting API is needed either. An environment is a directory with a pawl.yaml and a versions
file. `proposing` previews the effect of a merge, `landing` applies the merged versions, and
`promotion` commits them for the next environment or reverts to the previous ones.
"""
