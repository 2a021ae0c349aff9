# An Auto Scaling group of Kubernetes nodes. A new version affects only future instances.
variable "name" { type = string }
variable "role" { type = string }
variable "size" { type = number }
variable "bucket" { type = string }
variable "subnet" { type = string }
variable "image" { type = string }
variable "kubernetes_version" { type = string }

variable "load_balancers" {
  type    = list(string)
  default = []
}

variable "template_version" {
  type    = string
  default = null
}

resource "aws_s3_object" "this" {
  bucket  = var.bucket
  key     = "${var.name}.json"
  content = jsonencode({ kubernetes = var.kubernetes_version })
}

resource "aws_launch_template" "this" {
  name          = var.name
  image_id      = var.image
  instance_type = "t3.medium"
  user_data = base64encode(jsonencode({
    role   = var.role
    bucket = var.bucket
    key    = aws_s3_object.this.key
    sha256 = sha256(aws_s3_object.this.content)
  }))
}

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
