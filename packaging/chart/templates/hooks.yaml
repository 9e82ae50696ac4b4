{{- /* Argo CD runs pre-upgrade hooks in its first sync too, when there is no cluster to ask. */}}
{{- $isRunning := or .Release.IsUpgrade (eq .Values.clusterState "existing") }}
{{- if $isRunning }}
# Kubernetes would restart one member while another is down, which can cost the quorum.
{{- $arguments := list "endpoint" "status" "--cluster" }}
{{ include "quorra.job" (dict "chart" . "name" "check" "hooks" "pre-upgrade" "weight" 0 "arguments" $arguments) }}
{{- end }}
{{- if lt (int .Values.replicas) 5 }}
---
{{- $arguments := list "member" "retire" }}
{{- range untilStep (int .Values.replicas) 5 1 }}
{{- $arguments = append $arguments (printf "%s-%d" (include "quorra.name" $) .) }}
{{- end }}
{{- $hooks := ternary "pre-upgrade,pre-rollback" "pre-rollback" $isRunning }}
# Members leave the cluster before their pods are deleted. Otherwise they would still count toward quorum.
{{ include "quorra.job" (dict "chart" . "name" "retire" "hooks" $hooks "weight" 1 "arguments" $arguments) }}
{{- end }}
{{- if .Values.rootPasswordSecret }}
---
{{- $arguments := list "auth" "enable" "--create-root" }}
{{ include "quorra.job" (dict "chart" . "name" "auth" "hooks" "post-install,post-upgrade" "weight" 0 "arguments" $arguments) }}
{{- end }}
