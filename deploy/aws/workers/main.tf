# One pool of workers: an Auto Scaling group. An apply changes what the next machine is made from, and none
# that runs; pawl empties and replaces them.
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
variable "kubernetes" { type = string } # of the first machines; later pawl sets it, in the group's tags
variable "subnets" { type = list(string) }
variable "image" { type = string } # an AMI with containerd, and the units and flags of your nodes
variable "instance_type" { type = string }
variable "instance_profile" { type = string } # may do what iam/machine.json says
variable "security_groups" { type = list(string) }
variable "bucket" { type = string }
variable "sha256" { type = map(string) } # component => checksum for the first machines; later pawl sets them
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
    instance_metadata_tags = "disabled" # or no instance starts with a tag such as kubernetes.io/cluster/shop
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
  max_size            = var.machines + 1 # as many more as policy.limits.surge
  desired_capacity    = var.machines
  vpc_zone_identifier = var.subnets
  health_check_type   = "EC2"
  suspended_processes = ["AZRebalance"] # it ends machines that nobody has emptied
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
