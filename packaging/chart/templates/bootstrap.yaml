{{- $name := include "quorra.name" . }}
{{- /* A change of these fails here, before a hook has removed any member. */}}
{{- $fixed := dict "tlsSecret" (.Values.tlsSecret | empty | ternary "unset" "set") "peerSecret" (.Values.peerSecret | empty | ternary "unset" "set") }}
{{- $fixed = merge $fixed (dict "clusterDomain" .Values.clusterDomain "storage.size" .Values.storage.size "storage.className" .Values.storage.className) }}
{{- $previous := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-bootstrap") }}
{{- with $previous }}
{{- range $key, $installed := index .metadata.annotations "quorra/fixed-values" | fromJson }}
{{- if ne $installed (get $fixed $key) }}
{{- fail (printf "%s was %q at the install, and cannot be changed. Use --reuse-values, or install another release and copy the data to it" $key $installed) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* An upgrade ends the bootstrap, unless it may be the fix for an install whose pods never became ready. */}}
{{- $isUnfinished := and (include "quorra.live" . | fromJson).isDown (eq (dig "data" "ETCD_INITIAL_CLUSTER_STATE" "" $previous) "new") }}
{{- $mayBootstrap := or .Release.IsInstall $isUnfinished }}
{{- range until 5 }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
{{- /* A volume without a pod cannot say whether it holds data. And a reinstall must not restore beside old volumes. */}}
{{- if or (ge . (int $.Values.replicas)) (and $.Release.IsInstall $.Values.backup.restoreFrom) }}
{{- $mayBootstrap = false }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.backup.restoreAtPoint .Values.backup.restoreAtTime }}
{{- fail "set only one of backup.restoreAtPoint and backup.restoreAtTime" }}
{{- end }}
# These are outside the pod template, so that changing them restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  annotations:
    quorra/fixed-values: {{ toJson $fixed | quote }}
data:
  ETCD_INITIAL_CLUSTER: {{ include "quorra.peers" . | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ .Values.clusterState | default (ternary "new" "existing" $mayBootstrap) }}
  {{- if ne .Values.clusterState "new" }}
  # A member that has not answered may hold the data, so an empty one waits for it.
  ETCD_BOOTSTRAP_REQUIRES_ALL_MEMBERS: "true"
  {{- end }}
  {{- with .Values.forceNewClusterOn }}
  {{- if not (regexMatch (printf "^%s-[0-%d]$" $name (sub (int $.Values.replicas) 1)) .) }}
  {{- fail (printf "forceNewClusterOn must be the name of one pod, such as %s-0" $name) }}
  {{- end }}
  ETCD_FORCE_NEW_CLUSTER_ON: {{ quote . }}
  {{- end }}
