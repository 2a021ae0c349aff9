# An Auto Scaling group of Kubernetes nodes. A new version affects only future instances.
variable "cluster" { type = string }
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
