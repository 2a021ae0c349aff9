"""The machines of a lab: image, first boot, processes, network."""
