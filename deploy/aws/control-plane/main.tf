# The control plane of one cluster: an Auto Scaling group behind a Network Load Balancer. An apply
# changes only the launch template. pawl replaces the running machines.
terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.82"
    }
  }
}

variable "cluster" { type = string }
variable "kubernetes" { type = string } # the initial version; pawl sets later versions in the group's tags
variable "vpc" { type = string }
variable "subnets" { type = list(string) }
variable "image" { type = string } # an AMI with the units, certificates and flags of your cluster
variable "instance_type" { type = string }
variable "instance_profile" { type = string } # needs the permissions in iam/machine.json
variable "security_groups" { type = list(string) }
variable "bucket" { type = string }
variable "sha256" { type = map(string) } # initial checksums by component; pawl sets later ones
variable "machines" {
  type    = number
  default = 3
}

resource "aws_launch_template" "api" {
  name                   = "${var.cluster}-api"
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
    "kube-apiserver", "kube-controller-manager", "kube-scheduler"]]
  })}")
}

resource "aws_autoscaling_group" "api" {
  name                = "${var.cluster}-api"
  min_size            = var.machines
  max_size            = var.machines + 1 # allows one surge machine during a replacement
  desired_capacity    = var.machines
  vpc_zone_identifier = var.subnets
  target_group_arns   = [aws_lb_target_group.api.arn] # the only target group, so that pawl can register targets
  health_check_type   = "EC2" # "ELB" would terminate a machine that pawl has temporarily deregistered
  suspended_processes = ["AZRebalance"]
  launch_template {
    id      = aws_launch_template.api.id
    version = aws_launch_template.api.latest_version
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

resource "aws_lb" "api" {
  name                             = "${var.cluster}-api"
  load_balancer_type               = "network"
  internal                         = true
  subnets                          = var.subnets
  enable_cross_zone_load_balancing = true # otherwise a zone without an API server loses its address
}

resource "aws_lb_target_group" "api" {
  name                   = "${var.cluster}-api"
  port                   = 6443
  protocol               = "TCP"
  vpc_id                 = var.vpc
  preserve_client_ip     = false # otherwise an API server cannot reach itself through the load balancer
  deregistration_delay   = 300
  connection_termination = false
  target_health_state {
    enable_unhealthy_connection_termination = false # the API server closes its connections gracefully
    unhealthy_draining_interval             = 300
  }
  health_check {
    protocol            = "HTTPS" # needs TLS 1.2 on the API server
    path                = "/readyz"
    interval            = 10
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }
}

resource "aws_lb_listener" "api" {
  load_balancer_arn = aws_lb.api.arn
  port              = 6443
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.api.arn
  }
}

output "endpoint" { value = "https://${aws_lb.api.dns_name}:6443" }
output "target_group" { value = aws_lb_target_group.api.arn } # load_balancer.name in pawl.yaml
output "group" { value = aws_autoscaling_group.api.name }     # aws.groups in pawl.yaml
