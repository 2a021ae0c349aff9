# Replaces module/group/scaling.tf with the real provider. It adds the features that the substitute
# lacks: a generated name, tags, a mixed instances policy and lifecycle hooks.
resource "aws_autoscaling_group" "this" {
  name_prefix               = "${var.name}-"
  min_size                  = var.size
  max_size                  = var.size
  desired_capacity          = var.size
  vpc_zone_identifier       = [var.subnet]
  load_balancers            = var.load_balancers
  wait_for_capacity_timeout = "0"

  mixed_instances_policy {
    launch_template {
      launch_template_specification {
        launch_template_id = aws_launch_template.this.id
        version            = var.template_version != null ? var.template_version : aws_launch_template.this.latest_version
      }
      override { instance_type = "t3.medium" }
      override { instance_type = "t3a.medium" }
    }
  }

  dynamic "tag" {
    for_each = { Name = var.name, "kubernetes.io/cluster/${var.cluster}" = "owned" }
    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }
}

resource "aws_autoscaling_lifecycle_hook" "this" {
  for_each               = { join = "LAUNCHING", leave = "TERMINATING" }
  name                   = each.key
  autoscaling_group_name = aws_autoscaling_group.this.name
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_${each.value}"
  heartbeat_timeout      = 600
}
