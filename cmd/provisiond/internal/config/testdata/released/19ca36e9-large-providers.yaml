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
      securityGroup: /subscriptions/s/resourceGroups/g/providers/Microsoft.Network/networkSecurityGroups/n
      noPublicAddress: true
      trustedLaunch: true
      diskType: Premium_LRS
      identities: [/subscriptions/s/resourceGroups/g/providers/Microsoft.ManagedIdentity/userAssignedIdentities/i]
      sshKey: ssh-ed25519 AAAA
  g: {gce: {project: p, subnet: s, noPublicAddress: true, tags: [ci], serviceAccount: a@p.invalid, diskType: pd-ssd, noCloudInit: true}}
  l: {libvirt: {url: "qemu+tcp://host.invalid/system", pool: default}}
  o: {openstack: {url: "https://keystone.invalid/v3", region: r, credentialId: a, secretFile: token, networks: [net], securityGroups: [s]}}
  v: {vsphere: {url: "https://vcenter.invalid", user: a, passwordFile: token, folder: /DC/vm/fleet, pool: /DC/host/C/Resources}}
  wrong: {gce: {project: p, noSuchKey: true}}
