# etcd members of a pawl lab (`tools/lab up`) as machines of Terraform or OpenTofu: no provider to
# install. A new version is one changed value. A plain apply then touches no machine, for what each is
# made from is ignored; pawl makes each anew in its turn, and gives that one's version in `image`.
variable "lab" {
  type        = string
  description = "Name of the lab."
}

variable "members" {
  type        = map(string)
  description = "Member => its address."
}

variable "etcd" {
  type        = string
  description = "Version of etcd that the members shall have."
}

variable "image" {
  type        = map(map(string))
  default     = {}
  description = "Set by pawl alone: what the machine is made from which is made now."
}

# Stands for the disk, which the lab keeps when it makes a machine anew.
resource "terraform_data" "disk" {
  for_each = var.members
  input    = each.key
  lifecycle { prevent_destroy = true }
}

resource "terraform_data" "member" {
  for_each = var.members
  input = {
    name  = each.key
    lab   = var.lab
    disk  = terraform_data.disk[each.key].id
    etcd  = try(var.image[each.key].etcd, var.etcd)
    epoch = try(var.image[each.key].epoch, "0")
  }
  lifecycle { ignore_changes = [input] }

  # Relative to this root module: the next runner has it in another place.
  provisioner "local-exec" {
    command = "./machine.sh be"
    environment = {
      NAME = self.output.name, LAB = self.output.lab, ETCD = self.output.etcd
      EPOCH = self.output.epoch
    }
  }

  provisioner "local-exec" {
    when        = destroy
    command     = "./machine.sh end"
    environment = { NAME = self.output.name, LAB = self.output.lab }
  }
}

output "pawl" { # what each machine runs, from the state: behind while it is not var.etcd
  value = { for name, m in terraform_data.member : name => {
    resource = "terraform_data.member[\"${name}\"]"
    id       = m.id
    address  = var.members[name]
    roles    = ["etcd"]
    versions = { etcd = m.output.etcd }
    disk     = terraform_data.disk[name].id
  } }
}

# pawl does not run provisioners unless they are acknowledged. The digest changes when they do.
output "pawl_acknowledged" {
  value = ["terraform_data.member provisioners a6278223e28a"]
}
