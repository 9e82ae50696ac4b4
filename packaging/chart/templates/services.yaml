apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorra.name" . }}
spec:
  selector: {{- include "quorra.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
---
# This headless Service gives each member a stable DNS name, which resolves before the member is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorra.name" . }}-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorra.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
