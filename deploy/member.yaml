# The agent in a member cluster. `hanse token create -o yaml` prints this file together with executor.yaml, and replaces
# HUB_URL, TOKEN, TOKEN_DIGEST, CLUSTER and IMAGE.
apiVersion: v1
kind: Namespace
metadata:
  name: hanse-system
  labels:
    app.kubernetes.io/managed-by: hanse
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: hanse-agent, namespace: hanse-system}
---
# Permissions of the agent itself: read objects, create namespaces, and create and impersonate hanse-executor in each
# namespace. The agent cannot write workloads with its own account, but it can do so as hanse-executor in every namespace:
# protect its credentials like those of a cluster administrator. If you add kinds to hanse-executor, add them to
# "read applied objects" as well.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: hanse-agent
  labels: {app.kubernetes.io/managed-by: hanse}
rules:
  # capacity
  - apiGroups: [""]
    resources: [nodes, pods, resourcequotas, limitranges, persistentvolumes]
    verbs: [get, list, watch]
  # create namespaces, and hanse-executor in them
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [get, create, patch]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [rolebindings]
    verbs: [get, create, patch]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [hanse-executor]
    verbs: [get, bind]
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [hanse-executor]
    verbs: [impersonate]
  # check that the classes exist which an Application would need after a failover
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
  - apiGroups: [networking.k8s.io]
    resources: [ingressclasses]
    verbs: [get]
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [get]
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [get]
  # read applied objects
  - apiGroups: [""]
    resources: [configmaps, secrets, services, endpoints, serviceaccounts, persistentvolumeclaims, replicationcontrollers]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets, replicasets]
    verbs: [get, list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, networkpolicies]
    verbs: [get, list, watch]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [get, list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: hanse-agent
  labels: {app.kubernetes.io/managed-by: hanse}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: hanse-agent}
subjects:
  - {kind: ServiceAccount, name: hanse-agent, namespace: hanse-system}
---
# The agent keeps its private key, certificate and ledger in Secrets of this namespace. The Lease determines which of the
# two replicas is active; the hub hears both.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hanse-agent, namespace: hanse-system}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, create, update, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hanse-agent, namespace: hanse-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hanse-agent}
subjects:
  - {kind: ServiceAccount, name: hanse-agent, namespace: hanse-system}
---
apiVersion: v1
kind: Secret
metadata: {name: hanse-join, namespace: hanse-system}
type: Opaque
stringData:
  token: "TOKEN"
---
# Without an agent the hub cannot see the cluster: its pods go last when nodes run out of resources.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: hanse-agent
  labels: {app.kubernetes.io/managed-by: hanse}
value: 1000000000
description: Agent of the hanse hub
---
# Drains evict one replica at a time. Delete this object in a cluster with one node: the replica that is evicted first cannot
# start elsewhere, and the drain would wait for it for ever. `hanse token create --single-node` leaves it out.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: hanse-agent, namespace: hanse-system}
spec:
  maxUnavailable: 1
  # Replicas that do not run well, for example with an expired token, never block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: hanse-agent}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hanse-agent
  namespace: hanse-system
  labels: {app.kubernetes.io/name: hanse-agent}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: hanse-agent}
  template:
    metadata:
      labels: {app.kubernetes.io/name: hanse-agent}
      # Restarts the agent when it gets a new token.
      annotations: {hanse.dev/join-token: "TOKEN_DIGEST"}
    spec:
      serviceAccountName: hanse-agent
      priorityClassName: hanse-agent
      # On different nodes, and in different zones where there are several.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app.kubernetes.io/name: hanse-agent}}
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: {matchLabels: {app.kubernetes.io/name: hanse-agent}}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: "IMAGE"
          args: [agent, --hub, "HUB_URL", --name, "CLUSTER", --state-namespace, hanse-system]
          env:
            - name: HANSE_TOKEN
              valueFrom: {secretKeyRef: {name: hanse-join, key: token}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources:
            requests: {cpu: 20m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
