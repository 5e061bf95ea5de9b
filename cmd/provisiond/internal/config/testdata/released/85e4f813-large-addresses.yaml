run: lab
home: {url: "https://fleet.invalid"}
groups: {}
providers:
  a:
    azure:
      subscription: s
      resourceGroup: g
      location: westeurope
      subnet: /subscriptions/s/resourceGroups/g/providers/Microsoft.Network/virtualNetworks/n/subnets/a
      sshKey: ssh-ed25519 AAAA
      address: private
  g: {gce: {project: p, address: public}}
  l: {libvirt: {url: "qemu+tcp://host.invalid/system", pool: default, address: ipv6}}
  o: {openstack: {url: "https://keystone.invalid/v3", credentialId: a, secretFile: token, address: private}}
  v: {vsphere: {url: "https://vcenter.invalid", user: a, passwordFile: token, folder: /DC/vm/fleet, pool: /DC/host/C/Resources, address: private}}
  wrong: {gce: {project: p, noSuchKey: true}}
