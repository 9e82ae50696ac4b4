{{- $name := include "quorra.name" . }}
{{- $scheme := include "quorra.scheme" . }}
{{- $own := printf "%s://$(ETCD_NAME).%s" $scheme (include "quorra.domain" .) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member is ready until a quorum runs, so they must start together.
  podManagementPolicy: Parallel
  # The data of a removed member can never be used again.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Retain}
  selector:
    matchLabels: {{- include "quorra.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quorra.selector" . | nindent 8 }}
      annotations: {{ merge (deepCopy .Values.podAnnotations) (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381") | toJson }}
    spec:
      {{- include "quorra.pod" . | nindent 6 }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "quorra.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: quorra
          command: [quorra]
          {{- include "quorra.container" . | nindent 10 }}
            - {name: data, mountPath: /data}
            {{- if .Values.peerSecret }}
            - {name: peer, mountPath: /secrets/peer, readOnly: true}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          envFrom:
            - configMapRef: {name: {{ $name }}-bootstrap}
          env:
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: ETCD_DATA_DIR, value: /data/quorra}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $scheme }}://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "{{ $scheme }}://0.0.0.0:2380"}
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "{{ $own }}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "{{ $own }}:2380"}
            # A pod with an empty volume adds itself, both after a loss and after scaling up.
            - {name: ETCD_REJOIN_WIPED, value: "true"}
            {{- if .Values.peerSecret }}
            - {name: ETCD_PEER_SECRET_FILE, value: /secrets/peer/secret}
            {{- end }}
            {{- if .Values.tlsSecret }}
            {{- range list "ETCD" "ETCD_PEER" }}
            - {name: {{ . }}_CERT_FILE, value: /secrets/tls/tls.crt}
            - {name: {{ . }}_KEY_FILE, value: /secrets/tls/tls.key}
            - {name: {{ . }}_TRUSTED_CA_FILE, value: /secrets/tls/ca.crt}
            - {name: {{ . }}_CLIENT_CERT_AUTH, value: "true"}
            {{- end }}
            {{- end }}
            {{- if .Values.rootPasswordSecret }}
            - {name: ETCD_REJOIN_PASSWORD_FILE, value: /secrets/root/password}
            {{- end }}
            # For kubectl exec.
            - {name: ETCDCTL_ENDPOINTS, value: "{{ $own }}:2379"}
            {{- include "quorra.credentials" . | indent 12 }}
            {{- range $variable, $value := .Values.env }}
            {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
            - {name: {{ quote $variable }}, value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
