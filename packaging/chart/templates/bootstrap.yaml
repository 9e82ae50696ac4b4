{{- $name := include "quorra.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "quorra.scheme" $) $pod (include "quorra.domain" $)) }}
{{- end }}
# Only a member without data reads these. They are outside the pod template, so that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
data:
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ .Values.clusterState | default (ternary "new" "existing" .Release.IsInstall) }}
