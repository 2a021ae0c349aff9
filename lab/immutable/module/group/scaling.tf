resource "aws_autoscaling_group" "this" {
  name                = var.name
  min_size            = var.size
  max_size            = var.size
  desired_capacity    = var.size
  vpc_zone_identifier = [var.subnet]
  load_balancers      = var.load_balancers

  launch_template {
    id      = aws_launch_template.this.id
    version = var.template_version != null ? var.template_version : aws_launch_template.this.latest_version
  }
}
