# A Kubernetes cluster of immutable machines. Each machine downloads its boot configuration from S3,
# and its user data contains the hash of that object. Without `ignore_changes`, a plain apply of a
# new etcd version would replace all members at once.
variable "name" { type = string }
variable "bucket" { type = string }
variable "subnet" { type = string }
variable "zone" { type = string }
variable "load_balancer" { type = string }
variable "etcd_addresses" { type = list(string) }
variable "control_planes" { type = number }
variable "workers" { type = number }
variable "kubernetes_version" { type = string }
variable "etcd_version" { type = string }

variable "image" {
  type    = string
  default = "ami-00000001"
}

resource "aws_s3_object" "etcd" {
  bucket  = var.bucket
  key     = "etcd.json"
  content = jsonencode({ etcd = var.etcd_version })
}

resource "aws_network_interface" "etcd" {
  count       = length(var.etcd_addresses)
  subnet_id   = var.subnet
  private_ips = [var.etcd_addresses[count.index]]
}

resource "aws_ebs_volume" "etcd" {
  count             = length(var.etcd_addresses)
  availability_zone = var.zone
  size              = 10
}

resource "aws_instance" "etcd" {
  count         = length(var.etcd_addresses)
  ami           = var.image
  instance_type = "t3.medium"
  subnet_id     = var.subnet
  tags          = { Name = "${var.name}-etcd-${count.index}", "kubernetes.io/cluster/${var.name}" = "owned" }

  user_data_replace_on_change = true
  user_data = jsonencode({
    role   = "etcd"
    bucket = var.bucket
    key    = aws_s3_object.etcd.key
    sha256 = sha256(aws_s3_object.etcd.content)
  })

  lifecycle {
    ignore_changes = [ami, user_data]
  }
}

resource "aws_volume_attachment" "etcd" {
  count       = length(var.etcd_addresses)
  device_name = "/dev/xvdf"
  volume_id   = aws_ebs_volume.etcd[count.index].id
  instance_id = aws_instance.etcd[count.index].id
}

resource "aws_network_interface_attachment" "etcd" {
  count                = length(var.etcd_addresses)
  device_index         = 1
  network_interface_id = aws_network_interface.etcd[count.index].id
  instance_id          = aws_instance.etcd[count.index].id
}

module "api" {
  source             = "./group"
  cluster            = var.name
  name               = "${var.name}-api"
  role               = "control-plane"
  size               = var.control_planes
  load_balancers     = [var.load_balancer]
  bucket             = var.bucket
  subnet             = var.subnet
  image              = var.image
  kubernetes_version = var.kubernetes_version
}

module "web" {
  source             = "./group"
  cluster            = var.name
  name               = "${var.name}-web"
  role               = "worker"
  size               = var.workers
  template_version   = "$Latest"
  bucket             = var.bucket
  subnet             = var.subnet
  image              = var.image
  kubernetes_version = var.kubernetes_version
}
