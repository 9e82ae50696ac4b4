{{- if lt (int .Values.replicas) 5 }}
{{- $arguments := list "member" "retire" }}
{{- range untilStep (int .Values.replicas) 5 1 }}
{{- $arguments = append $arguments (printf "%s-%d" (include "quorra.name" $) .) }}
{{- end }}
# Members leave the cluster before their pods are deleted. Otherwise they would still count toward quorum.
{{ include "quorra.job" (dict "chart" . "name" "retire" "hooks" "pre-upgrade,pre-rollback" "arguments" $arguments) }}
{{- end }}
{{- if .Values.rootPasswordSecret }}
---
{{- $arguments := list "auth" "enable" "--create-root" }}
{{ include "quorra.job" (dict "chart" . "name" "auth" "hooks" "post-install,post-upgrade" "arguments" $arguments) }}
{{- end }}
