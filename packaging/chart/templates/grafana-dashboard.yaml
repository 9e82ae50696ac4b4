{{- with .Values.grafanaDashboard }}
{{- if .enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorra.name" $ }}-grafana
  labels: {{ .labels | default (dict "grafana_dashboard" "1") | toJson }}
data:
  quorra.json: {{ $.Files.Get "grafana-dashboard.json" | toJson }}
{{- end }}
{{- end }}
