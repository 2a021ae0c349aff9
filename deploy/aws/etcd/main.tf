# etcd members that keep their disk and address when they are replaced. A plain apply replaces none
# of them (ignore_changes). With `machines.provider: terraform`, pawl replaces one member at a time
# (docs/how-to/terraform.md).
terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.0"
    }
  }
}

variable "cluster" { type = string }
variable "etcd" { type = string } # the desired version; an upgrade pull request changes only this
variable "members" { type = map(object({ subnet = string, zone = string, address = string })) }
variable "ami" { type = string } # with etcd's unit, certificates and flags, and a host key that known_hosts trusts
variable "data" { # the mount point of /dev/sdf
  type    = string
  default = "/var/lib/etcd"
}
variable "instance_type" { type = string }
variable "instance_profile" { type = string } # needs the permissions in iam/machine.json
variable "security_groups" { type = list(string) }
variable "bucket" { type = string }
variable "sha256sums" { type = string } # initial `sha256sum etcd etcdctl etcdutl`; pawl passes later ones
variable "image" { # set by pawl for the machine that it is replacing
  type    = map(map(string))
  default = {}
}

locals {
  etcd  = { for name, _ in var.members : name => try(var.image[name].etcd, var.etcd) }
  epoch = { for name, _ in var.members : name => try(var.image[name].epoch, "0") }
}

resource "aws_ebs_volume" "data" {
  for_each          = var.members
  availability_zone = each.value.zone
  size              = 20
  type              = "gp3"
  encrypted         = true
  tags              = { Name = "${var.cluster}-${each.key}" }
  lifecycle { prevent_destroy = true }
}

resource "aws_network_interface" "address" {
  for_each        = var.members
  subnet_id       = each.value.subnet
  private_ips     = [each.value.address]
  security_groups = var.security_groups
  tags            = { Name = "${var.cluster}-${each.key}" }
  lifecycle { prevent_destroy = true }
}

resource "aws_instance" "member" {
  for_each                    = var.members
  ami                         = var.ami
  instance_type               = var.instance_type
  iam_instance_profile        = var.instance_profile
  user_data_replace_on_change = true
  user_data = "#cloud-config\n${jsonencode({
    bootcmd = [["sh", "-c", file("${path.module}/../boot/epoch.sh"), "epoch", var.cluster, local.epoch[each.key]]]
    runcmd = [
      ["sh", "-c", file("${path.module}/../boot/disk.sh"), "disk", var.data],
      ["env", "SHA256SUMS=${try(var.image[each.key].sha256sums, var.sha256sums)}",
      "sh", "-c", file("${path.module}/../boot/release.sh"), "release", var.bucket, "etcd"],
    ]
  })}"
  metadata_options {
    http_endpoint          = "enabled"
    http_tokens            = "required"
    instance_metadata_tags = "disabled" # incompatible with tags such as kubernetes.io/cluster/shop
  }
  primary_network_interface {
    network_interface_id = aws_network_interface.address[each.key].id
  }
  tags = { Name = "${var.cluster}-${each.key}", "pawl:name" = each.key, "pawl:etcd" = local.etcd[each.key] }
  lifecycle { ignore_changes = [ami, user_data, tags["pawl:etcd"]] }
}

resource "aws_volume_attachment" "data" {
  for_each                       = var.members
  device_name                    = "/dev/sdf"
  volume_id                      = aws_ebs_volume.data[each.key].id
  instance_id                    = aws_instance.member[each.key].id
  stop_instance_before_detaching = true # a mounted disk cannot be detached
}

output "pawl" { # pawl reads each member's version from this output
  value = { for name, m in aws_instance.member : name => {
    resource = "aws_instance.member[\"${name}\"]"
    id       = m.id
    address  = aws_network_interface.address[name].private_ip
    roles    = ["etcd"]
    versions = { etcd = m.tags["pawl:etcd"] }
    disk     = aws_ebs_volume.data[name].id
  } }
}
