# Number of members: 1, 3 or 5. Change it here, never with kubectl scale.
replicas: 3

image:
  # Build the image with packaging/image, and push it to your registry.
  repository: quorra
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Name of a secret with tls.crt, tls.key and ca.crt. If it is set, clients and members use TLS, and must present a
# certificate of that CA. It cannot be set or cleared after the install.
tlsSecret: ""

# Name of a secret whose key "password" holds the password of root. If it is set, authentication is enabled.
rootPasswordSecret: ""

# Name of a secret whose key "secret" holds at least 16 random bytes. If it is set, only a pod that has them is accepted
# as a member. It cannot be set or cleared after the install.
peerSecret: ""

# The volume of each member. Neither setting can be changed after the install.
storage:
  size: 10Gi
  # Empty means the default storage class.
  className: ""

backup:
  # Where to back up continuously: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a directory below
  # /backups. Empty means no backups.
  to: ""
  # Name of a secret whose key "credentials" holds an AWS credentials file, or the JSON key of a Google service account.
  credentialsSecret: ""
  # Name of a secret whose keys become environment variables, such as AZURE_STORAGE_KEY.
  envSecret: ""
  # Request credentials from the cloud's metadata service. EKS Pod Identity, GKE Workload Identity and node roles need it.
  useMetadataService: false
  # Name of a ReadWriteMany volume claim, which is mounted at /backups.
  claim: ""
  # Name of a secret whose key "key" holds an age key, which encrypts the backup. Only a restore needs the private key.
  keySecret: ""
  # A backup or a snapshot file, in the same form as "to". A new cluster starts with its data.
  restoreFrom: ""
  # The point to restore, such as "2026-03-01T12:30:00Z". Empty means the end of the backup.
  restoreAtTime: ""
  # Instead of a time: the exact point, as "quorractl backup list" or a refused restore names it.
  restoreAtPoint: ""
  # The series to restore, as "quorractl backup list" names it. It is needed if several clusters wrote to restoreFrom.
  restoreSeries: ""
  # The restore's --bump-revision. It is needed if clients have used an earlier restore that backed up elsewhere, or not at all.
  restoreBumpRevision: 0

# The service account of the members' pods, for workload identity. It needs no permissions in Kubernetes.
serviceAccount:
  create: false
  # Empty means the StatefulSet's name if the account is created, and otherwise the namespace's default account.
  name: ""
  # For an account that is created. For example, eks.amazonaws.com/role-arn.
  annotations: {}

# What a pod with an empty volume does if it finds no running cluster.
#   ""          It bootstraps a cluster only when all pods have answered that they are empty too.
#   "new"       A majority of empty pods bootstraps a cluster, as in etcd, even if another pod holds data.
#   "existing"  It never bootstraps a cluster.
clusterState: ""

# After lost quorum: the name of the surviving pod. At its next start it removes all other members. Clear it afterwards.
forceNewClusterOn: ""

# Further settings of the members, as environment variables. For example, ETCD_AUTO_COMPACTION_RETENTION: 1h.
env:
  # The v2 API has its own users, so the root password does not protect it.
  ETCD_ENABLE_V2: "false"
  # Scaling from 1 to 5 adds four learners at once.
  ETCD_MAX_LEARNERS: "4"

# A ConfigMap with the Grafana dashboard, for Grafana's dashboard sidecar.
grafanaDashboard:
  enabled: false
  # The labels that the sidecar selects. Empty means grafana_dashboard: "1".
  labels: {}

# The DNS domain of the Kubernetes cluster. It cannot be changed after the install.
clusterDomain: cluster.local

# These go into the members' pods as they are. A member's memory limit follows that of its container.
resources: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Empty means that members prefer separate nodes.
affinity: {}

# These go into the pods of the hooks, which run quorractl.
jobs:
  resources: {}
  podAnnotations: {}
