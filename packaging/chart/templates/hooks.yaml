{{- /*
Argo CD renders the chart as a first install without lookups, and runs the pre-upgrade hooks before every sync. So the
hooks of such a rendering, like those of a rollback, must pass when there is no cluster yet or when members are down.
*/}}
{{- $name := include "quorra.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $live := include "quorra.live" . | fromJson }}
{{- $isScalingDown := and .Release.IsUpgrade (gt (int $live.replicas) $replicas) }}
{{- if and .Release.IsUpgrade (or $isScalingDown (not $live.isDown)) }}
---
# Kubernetes would restart one member while another is down, which can cost the quorum. Members that leave may be down.
{{- $arguments := list "endpoint" "status" }}
{{- if not $isScalingDown }}
{{- $arguments = append $arguments "--cluster" }}
{{- end }}
{{ include "quorra.job" (dict "chart" . "name" "check" "hooks" "pre-upgrade" "weight" 0 "arguments" $arguments) }}
{{- end }}
{{- if $isScalingDown }}
---
# This job fails without quorum, so the hooks after it can rely on the removal.
{{- $arguments := list "member" "retire" }}
{{- range untilStep $replicas (int $live.replicas) 1 }}
{{- $arguments = append $arguments (include "quorra.peer" (list $ .)) }}
{{- end }}
{{ include "quorra.job" (dict "chart" . "name" "scale-down" "hooks" "pre-upgrade" "weight" 1 "arguments" $arguments) }}
{{- end }}
{{- if lt $replicas 5 }}
---
# Members leave the cluster before their pods are deleted. Otherwise they would still count toward quorum. The second
# run removes those that were unreachable during the first, or that have joined since.
{{- $hooks := list "pre-rollback" "post-rollback" }}
{{- if not $live.replicas }}
{{- $hooks = concat $hooks (list "pre-upgrade" "post-upgrade") }}
{{- else if $isScalingDown }}
{{- $hooks = append $hooks "post-upgrade" }}
{{- end }}
{{- $arguments := list "member" "retire" "--if-reachable" (print "--keep=" (include "quorra.peers" .)) }}
{{ include "quorra.job" (dict "chart" . "name" "retire" "hooks" (join "," $hooks) "weight" 1 "arguments" $arguments "asksAllPods" true) }}
{{- end }}
{{- /* A pod that is not ready may hold data that no member of this cluster has. */}}
{{- if and $isScalingDown $live.isReady }}
{{- range untilStep $replicas (int $live.replicas) 1 }}
---
# Deletes the volume of a removed member: Helm deletes the claim of this name, creates this one, and deletes it too.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-{{ . }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  accessModes: [ReadWriteOnce]
  # No volume is provisioned or bound for it.
  storageClassName: ""
  selector:
    matchLabels: {quorra/volume: none}
  resources:
    requests: {storage: "1"}
{{- end }}
{{- end }}
{{- if .Values.rootPasswordSecret }}
---
{{- $arguments := list "auth" "enable" "--create-root" }}
{{ include "quorra.job" (dict "chart" . "name" "auth" "hooks" "post-install,post-upgrade" "weight" 0 "arguments" $arguments) }}
{{- end }}
