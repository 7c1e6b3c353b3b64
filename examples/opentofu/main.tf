# Enrolls long-lived servers in Muster, and retires their hosts before OpenTofu destroys them.
# It needs a muster login, and SSH access to the servers as root.

variable "servers" {
  description = "The address of each server, by its hostname."
  type        = map(string)
}

# In your own configuration, refer to your cloud's instances here, so that OpenTofu retires a host before it destroys
# the instance. Add the instance's ID to triggers_replace.
resource "terraform_data" "muster_host" {
  for_each         = var.servers
  triggers_replace = each.value

  # The token passes through a pipe, so it never reaches OpenTofu's state. A new server's host key is unknown, so ssh
  # trusts the first one that it sees. If your cloud tells you the key, add it to known_hosts instead.
  provisioner "local-exec" {
    interpreter = ["bash", "-o", "pipefail", "-c"]
    command     = "muster token create --env Prod --label tier=web --uses 1 --expires 10m | ssh -o StrictHostKeyChecking=accept-new \"root@$ADDRESS\" sh"
    environment = { ADDRESS = each.value }
  }

  provisioner "local-exec" {
    when        = destroy
    command     = "muster host retire \"Prod/$NAME\" --yes"
    environment = { NAME = each.key }
  }
}
