{{- with .Values.serviceAccount }}
{{- if .create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .name | default (include "quorra.name" $) | quote }}
  annotations: {{ toJson .annotations }}
automountServiceAccountToken: false
{{- else if .annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create=true" }}
{{- end }}
{{- end }}
