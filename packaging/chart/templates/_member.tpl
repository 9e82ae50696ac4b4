{{/* The image, mounts and settings of a member's containers. It ends in the list of variables. */}}
{{- define "quorra.member" -}}
{{- $name := include "quorra.name" . }}
{{- $scheme := include "quorra.scheme" . }}
{{- $own := printf "%s://$(ETCD_NAME).%s" $scheme (include "quorra.domain" .) }}
{{- include "quorra.container" . }}
  - {name: data, mountPath: /data}
  {{- if .Values.peerSecret }}
  - {name: peer, mountPath: /secrets/peer, readOnly: true}
  {{- end }}
  {{- if .Values.backup.claim }}
  - {name: backups, mountPath: /backups}
  {{- end }}
  {{- if .Values.backup.credentialsSecret }}
  - {name: s3, mountPath: /secrets/s3, readOnly: true}
  {{- end }}
  {{- if .Values.backup.keySecret }}
  - {name: backup-key, mountPath: /secrets/backup, readOnly: true}
  {{- end }}
resources: {{ toJson .Values.resources }}
envFrom:
  - configMapRef: {name: {{ $name }}-bootstrap}
  {{- with .Values.backup.envSecret }}
  - secretRef: {name: {{ quote . }}}
  {{- end }}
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
  {{- with .Values.backup.to }}
  - {name: ETCD_BACKUP_TO, value: {{ quote . }}}
  {{- end }}
  {{- if .Values.backup.credentialsSecret }}
  - {name: AWS_SHARED_CREDENTIALS_FILE, value: /secrets/s3/credentials}
  - {name: GOOGLE_APPLICATION_CREDENTIALS, value: /secrets/s3/credentials}
  {{- end }}
  {{- if .Values.backup.useMetadataService }}
  - {name: ETCD_BACKUP_USE_METADATA_SERVICE, value: "true"}
  {{- end }}
  {{- if .Values.backup.keySecret }}
  - {name: ETCD_BACKUP_KEY_FILE, value: /secrets/backup/key}
  {{- end }}
  # For kubectl exec.
  - {name: ETCDCTL_ENDPOINTS, value: "{{ $own }}:2379"}
  {{- include "quorra.credentials" . | indent 2 }}
  {{- range $variable, $value := .Values.env }}
  {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
  - {name: {{ quote $variable }}, value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}}
  {{- end }}
{{- end }}
