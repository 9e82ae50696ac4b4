{{- $name := include "quorra.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "quorra.scheme" $) $pod (include "quorra.domain" $)) }}
{{- end }}
{{- /* A change of these fails here, before a hook has removed any member. */}}
{{- $fixed := dict "tlsSecret" (.Values.tlsSecret | empty | ternary "unset" "set") "peerSecret" (.Values.peerSecret | empty | ternary "unset" "set") }}
{{- $fixed = merge $fixed (dict "clusterDomain" .Values.clusterDomain "storage.size" .Values.storage.size "storage.className" .Values.storage.className) }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-bootstrap") }}
{{- range $key, $installed := index .metadata.annotations "quorra/fixed-values" | fromJson }}
{{- if ne $installed (get $fixed $key) }}
{{- fail (printf "%s was %q at the install, and cannot be changed. Use --reuse-values, or install another release and copy the data to it" $key $installed) }}
{{- end }}
{{- end }}
{{- end }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
# Only a member without data reads these. They are outside the pod template, so that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  annotations:
    quorra/fixed-values: {{ toJson $fixed | quote }}
data:
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ .Values.clusterState | default (ternary "new" "existing" (and .Release.IsInstall (empty $claim))) }}
