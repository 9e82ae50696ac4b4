# A three-member Quorra cluster. To deploy it, run: kubectl apply -f packaging/kubernetes.yaml
# First build the image with packaging/image, push it to your registry, and set `image` below.
# Clients connect to http://quorra:2379.
apiVersion: v1
kind: Service
metadata:
  name: quorra
spec:
  selector: {app: quorra}
  ports:
    - {name: client, port: 2379}
---
# This headless Service gives each member a stable DNS name, which resolves before the member is ready.
apiVersion: v1
kind: Service
metadata:
  name: quorra-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: quorra}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
# Only one member may be evicted at a time, because quorum needs two of the three.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorra
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorra}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorra
spec:
  serviceName: quorra-members
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: quorra}
  template:
    metadata:
      labels: {app: quorra}
    spec:
      securityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: quorra}
      containers:
        - name: quorra
          image: quorra:latest
          imagePullPolicy: IfNotPresent
          env:
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: ETCD_DATA_DIR, value: /data/quorra}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(ETCD_NAME).quorra-members:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(ETCD_NAME).quorra-members:2380"}
            - name: ETCD_INITIAL_CLUSTER
              value: "quorra-0=http://quorra-0.quorra-members:2380,\
                quorra-1=http://quorra-1.quorra-members:2380,\
                quorra-2=http://quorra-2.quorra-members:2380"
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          startupProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: client}
            periodSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
