# This is all that the operator may do. It can read Secrets only in its own namespace.
apiVersion: v1
kind: Namespace
metadata:
  name: fleet-system
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: fleets, namespace: fleet-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fleets, namespace: fleet-system}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [get, list, create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: fleets, namespace: fleet-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: fleets}
subjects:
  - {kind: ServiceAccount, name: fleets, namespace: fleet-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fleets
rules:
  - {apiGroups: [example.com], resources: [fleets], verbs: [get, list, watch, patch]}
  - {apiGroups: [example.com], resources: [fleets/status], verbs: [patch]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fleets
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fleets}
subjects:
  - {kind: ServiceAccount, name: fleets, namespace: fleet-system}
