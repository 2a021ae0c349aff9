# Manages the etcd members of a pawl lab (`tools/lab up`) with Terraform or OpenTofu, without a
# provider. A plain apply replaces no machine, because changes to the inputs are ignored. pawl
# replaces one machine at a time and passes its version in `image`.
variable "lab" {
  type        = string
  description = "Name of the lab."
}

variable "members" {
  type        = map(string)
  description = "The address of each member, by name."
}

variable "etcd" {
  type        = string
  description = "The desired etcd version."
}

variable "image" {
  type        = map(map(string))
  default     = {}
  description = "Set only by pawl: the versions and epoch of the machine that is being replaced."
}

# Represents the data disk, which the lab keeps when it replaces a machine.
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

  # Use a relative path, because each CI runner has its own checkout.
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

output "pawl" { # each machine's actual version, which differs from var.etcd until it is replaced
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
