# One worker pool: an Auto Scaling group. An apply changes only the launch template. pawl drains and
# replaces the running machines.
terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.82"
    }
  }
}

variable "cluster" { type = string }
variable "pool" { type = string }
variable "kubernetes" { type = string } # the initial version; pawl sets later versions in the group's tags
variable "subnets" { type = list(string) }
variable "image" { type = string } # an AMI with containerd, and the units and flags of your nodes
variable "instance_type" { type = string }
variable "instance_profile" { type = string } # needs the permissions in iam/machine.json
variable "security_groups" { type = list(string) }
variable "bucket" { type = string }
variable "sha256" { type = map(string) } # initial checksums by component; pawl sets later ones
variable "machines" { type = number }

resource "aws_launch_template" "node" {
  name                   = "${var.cluster}-${var.pool}"
  image_id               = var.image
  instance_type          = var.instance_type
  vpc_security_group_ids = var.security_groups
  iam_instance_profile {
    name = var.instance_profile
  }
  metadata_options {
    http_endpoint          = "enabled"
    http_tokens            = "required"
    instance_metadata_tags = "disabled" # incompatible with tags such as kubernetes.io/cluster/shop
  }
  user_data = base64encode("#cloud-config\n${jsonencode({
    bootcmd = [["sh", "-c", file("${path.module}/../boot/epoch.sh"), "epoch", var.cluster]]
    runcmd = [["sh", "-c", file("${path.module}/../boot/release.sh"), "release", var.bucket,
    "kubelet", "kube-proxy"]]
  })}")
}

resource "aws_autoscaling_group" "node" {
  name                = "${var.cluster}-${var.pool}"
  min_size            = var.machines
  max_size            = var.machines + 1 # must leave room for policy.limits.max_surge
  desired_capacity    = var.machines
  vpc_zone_identifier = var.subnets
  health_check_type   = "EC2"
  suspended_processes = ["AZRebalance"] # rebalancing terminates nodes without draining them
  launch_template {
    id      = aws_launch_template.node.id
    version = aws_launch_template.node.latest_version
  }
  dynamic "tag" {
    for_each = merge(
      { "pawl-cluster" = var.cluster, "pawl:kubernetes" = var.kubernetes }, # iam/run.json requires the first
      { for name, sum in var.sha256 : "pawl:sha256:${var.kubernetes}:${name}:${name}" => sum },
    )
    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }
  lifecycle {
    ignore_changes = [desired_capacity, suspended_processes, tag] # pawl changes them in a run
  }
}

output "group" { value = aws_autoscaling_group.node.name } # aws.groups in pawl.yaml
