"""The resource types and attributes that the Terraform policy recognizes.

The source is each provider's documentation. A type that is missing here is never applied without an
acknowledgment.
"""

LINKS: dict[str, tuple[str, ...]] = {
    "aws_volume_attachment": ("instance_id", "volume_id"),
    "aws_network_interface_attachment": ("instance_id", "network_interface_id"),
    "aws_eip_association": ("instance_id", "allocation_id", "public_ip"),
    "aws_lb_target_group_attachment": ("target_id",),
    "aws_alb_target_group_attachment": ("target_id",),
    "aws_elb_attachment": ("instance",),
    "azurerm_virtual_machine_data_disk_attachment": ("virtual_machine_id", "managed_disk_id"),
    "digitalocean_reserved_ip_assignment": ("droplet_id", "ip_address"),
    "digitalocean_volume_attachment": ("droplet_id", "volume_id"),
    "google_compute_attached_disk": ("instance", "disk"),
    "hcloud_floating_ip_assignment": ("server_id", "floating_ip_id"),
    "hcloud_load_balancer_target": ("server_id",),
    "hcloud_server_network": ("server_id",),
    "hcloud_volume_attachment": ("server_id", "volume_id"),
    "openstack_compute_interface_attach_v2": ("instance_id", "port_id"),
    "openstack_compute_volume_attach_v2": ("instance_id", "volume_id"),
}
"""Terraform resource types that only attach something to a machine, with their attributes. The
first attribute names the machine. The others name a disk or an address, which only one machine can
use at a time."""

MACHINES = (
    "aws_instance",
    "azurerm_linux_virtual_machine",
    "azurerm_virtual_machine",
    "cloudstack_instance",
    "digitalocean_droplet",
    "equinix_metal_device",
    "exoscale_compute_instance",
    "google_compute_instance",
    "hcloud_server",
    "libvirt_domain",
    "linode_instance",
    "maas_instance",
    "nutanix_virtual_machine",
    "nutanix_virtual_machine_v2",
    "oci_core_instance",
    "opennebula_virtual_machine",
    "openstack_compute_instance_v2",
    "proxmox_virtual_environment_vm",
    "proxmox_vm_qemu",
    "scaleway_instance_server",
    "upcloud_server",
    "vcd_vapp_vm",
    "vcd_vm",
    "vsphere_virtual_machine",
    "vultr_instance",
    "xenorchestra_vm",
)
"""Terraform resource types that represent a machine."""

SCRIPTED = ("null_resource", "terraform_data")
"""Terraform resource types whose only effect is to run provisioners."""

TEMPLATES = (
    "aws_launch_configuration",
    "aws_launch_template",
    "aws_s3_bucket_object",
    "aws_s3_object",
    "azurerm_storage_blob",
    "google_storage_bucket_object",
    "local_file",
    "local_sensitive_file",
    "proxmox_virtual_environment_file",
    *SCRIPTED,
)
"""Terraform resource types that store a boot configuration, which only new machines read."""

LAUNCH_TEMPLATES = ("aws_launch_configuration", "aws_launch_template")
BOOT_FILES: dict[str, tuple[str, ...]] = {
    "aws_s3_bucket_object": ("bucket", "key"),
    "aws_s3_object": ("bucket", "key"),
    "aws_ssm_parameter": ("name",),
    "azurerm_storage_blob": ("storage_container_name", "name"),
    "google_storage_bucket_object": ("bucket", "name"),
}
"""Terraform resource types that a machine can download, with the attributes that locate them."""
FILE_CONTENT = ("content", "content_base64", "source_content", "value", "insecure_value")
"""The attributes that contain the content of a boot file."""
MONITORING = ("aws_cloudwatch_dashboard", "aws_cloudwatch_metric_alarm")
"""Terraform resource types that no machine needs."""

USER_DATA = ("custom_data", "user_data", "user_data_base64")
"""Attributes that contain a machine's boot configuration."""
IMAGE_AND_SIZE = (
    "ami", "image", "image_id", "image_name", "source_image_id", "template",
    "instance_type", "machine_type", "server_type", "flavor_id", "flavor_name", "size",
)  # fmt: skip
DISK_ATTRIBUTES = ("volume_id", "volume_ids", "managed_disk_id", "disk", "source", "uuid")
INTERFACE_ATTRIBUTES = ("network_interface_id", "network_interface_ids", "port_id", "port")
"""Attributes with which a machine or an attachment refers to a disk or a network interface."""
ADDRESS_ATTRIBUTES = (
    "private_ip", "private_ip_address", "network_ip", "fixed_ip_v4", "all_fixed_ips", "ip",
    "ipv4_address_private", "default_ip_address", "default_ipv4_address", "address", "addresses",
    "ipv4_address", "ipv4_addresses", "ip_address",
)  # fmt: skip
"""Attributes that contain a machine's IP address, starting with those for private addresses."""
MAC_ATTRIBUTES = ("mac", "mac_address", "macaddr")
IDENTITY_ATTRIBUTES = ("instance_id", "virtual_machine_id", "uuid", *MAC_ATTRIBUTES)
"""Attributes that distinguish a machine from an earlier one with the same `id`."""

INTERFACES = (
    "aws_eip",
    "aws_network_interface",
    "azurerm_network_interface",
    "digitalocean_reserved_ip",
    "google_compute_address",
    "hcloud_floating_ip",
    "hcloud_primary_ip",
    "openstack_networking_port_v2",
)
"""Terraform resource types that reserve an IP address independently of a machine."""

CREATABLE: dict[str, tuple[str, ...]] = {
    "aws_acm_certificate": (),
    "aws_cloudwatch_dashboard": (),
    "aws_cloudwatch_log_group": (),
    "aws_cloudwatch_metric_alarm": ("alarm_actions", "insufficient_data_actions", "ok_actions"),
    "aws_dynamodb_table": (),
    "aws_ebs_snapshot": (),
    "aws_ebs_volume": (),
    "aws_ecr_repository": (),
    "aws_eip": ("instance", "network_interface"),
    "aws_iam_instance_profile": (),
    "aws_iam_policy": (),
    "aws_iam_role": (),
    "aws_key_pair": (),
    "aws_kms_alias": (),
    "aws_kms_key": (),
    "aws_launch_template": (),
    "aws_lb": (),
    "aws_lb_target_group": (),
    "aws_network_interface": ("attachment",),
    "aws_route53_record": ("allow_overwrite", "set_identifier"),
    "aws_s3_bucket": (),
    "aws_secretsmanager_secret": (),
    "aws_security_group": (),
    "aws_security_group_rule": (),
    "aws_sns_topic": (),
    "aws_sqs_queue": (),
    "aws_ssm_parameter": ("overwrite",),
    "aws_subnet": (),
    "aws_vpc": (),
    "aws_vpc_security_group_egress_rule": (),
    "aws_vpc_security_group_ingress_rule": (),
    "azurerm_managed_disk": (),
    "azurerm_resource_group": (),
    "azurerm_storage_account": (),
    "digitalocean_volume": (),
    "google_compute_address": (),
    "google_compute_disk": (),
    "google_service_account": (),
    "google_storage_bucket": (),
    "hcloud_ssh_key": (),
    "hcloud_volume": ("server_id",),
    "null_resource": (),
    "openstack_blockstorage_volume_v3": (),
    "random_id": (),
    "random_password": (),
    "random_pet": (),
    "random_string": (),
    "terraform_data": (),
    "tls_private_key": (),
}
"""Terraform resource types whose creation affects no existing resource, unless one of the listed
arguments is set."""

INGRESS_RULES = ("aws_security_group_rule", "aws_vpc_security_group_ingress_rule")

_GROUP_SIZES = ("desired_capacity", "instances", "max_size", "min_size", "target_size")
GROWABLE: dict[str, tuple[str, ...]] = {
    "aws_autoscaling_group": _GROUP_SIZES,
    "aws_ebs_volume": ("iops", "size", "throughput"),
    "aws_instance": ("iops", "throughput", "volume_size"),
    "azurerm_linux_virtual_machine_scale_set": _GROUP_SIZES,
    "digitalocean_volume": ("size",),
    "google_compute_disk": ("size",),
    "google_compute_instance_group_manager": _GROUP_SIZES,
    "google_compute_region_instance_group_manager": _GROUP_SIZES,
    "hcloud_volume": ("size",),
    "linode_volume": ("size",),
    "openstack_blockstorage_volume_v3": ("size",),
}
"""Numeric Terraform attributes that can be increased without restarting a machine. Azure disks are
not listed, because the provider may stop the machine to resize one."""

LABELS = ("effective_labels", "labels", "tags", "tags_all", "terraform_labels", "volume_tags")
"""Terraform attributes that contain a map of labels. If `tags` is a list instead, it selects
firewall rules and is not treated as labels."""
FUNCTIONAL_LABELS = (
    "kubernetes.io/",
    "k8s.io/",
    "karpenter.sh/",
    "KubernetesCluster",
)
"""Parts of label keys that a cloud controller or an autoscaler acts on."""

READ_ONLY_PROVIDERS = (
    "aws", "azurerm", "cloudinit", "ct", "digitalocean", "google", "hcloud", "ignition", "local",
    "openstack", "template", "terraform", "tls", "vsphere",
)  # fmt: skip
"""Providers whose data sources have no side effects, except for `INVOKING_DATA_SOURCES`."""
INVOKING_DATA_SOURCES = ("aws_lambda_invocation",)
