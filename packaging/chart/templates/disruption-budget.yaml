{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorra.name" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorra.selector" . | nindent 6 }}
{{- end }}
