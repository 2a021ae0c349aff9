"""Inspect the flags, certificates and configuration files that the components on a host read only
when they start.

A component can run for a year with a configuration that it could no longer start with. The upgrade
is its first restart, and a rollback does not help because the old binary fails in the same way.

`credentials` checks certificates and kubeconfigs, `kubelet` checks the kubelet's requirements,
`stored` and `boot` read and check the boot configuration, and `inspection` combines them into
`Host` facts.
"""
