{{- $name := include "quorra.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member is ready until a quorum runs, so they must start together.
  podManagementPolicy: Parallel
  # Kubernetes does not know whether a member was removed. A hook deletes its volume when that is certain.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels: {{- include "quorra.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "quorra.selector" . | fromYaml) (.Values.podLabels | default dict) | toJson }}
      annotations: {{ merge (deepCopy .Values.podAnnotations) (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381") | toJson }}
    spec:
      {{- with .Values.serviceAccount }}
      {{- if or .create .name }}
      serviceAccountName: {{ .name | default $name | quote }}
      {{- end }}
      {{- end }}
      {{- include "quorra.pod" . | nindent 6 }}
        {{- with .Values.backup.claim }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.backup.credentialsSecret }}
        - {name: s3, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.backup.keySecret }}
        - {name: backup-key, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "quorra.selector" . | nindent 20 }}
      {{- end }}
      {{- with .Values.backup.restoreFrom }}
      initContainers:
        - name: restore
          command:
            - quorractl
            - restore
            - $(RESTORE_FROM)
            - --if-new
            {{- with $.Values.backup.restoreSeries }}
            - {{ print "--series=" . | quote }}
            {{- end }}
            {{- with $.Values.backup.restoreBumpRevision }}
            - --bump-revision={{ int64 . }}
            {{- end }}
            {{- with $.Values.backup.restoreAtPoint }}
            - {{ print "--at-point=" . | quote }}
            {{- end }}
            {{- with $.Values.backup.restoreAtTime }}
            - {{ print "--at-time=" . | quote }}
            {{- end }}
          {{- include "quorra.member" $ | nindent 10 }}
            - {name: RESTORE_FROM, value: {{ quote . }}}
      {{- end }}
      containers:
        - name: quorra
          command: [quorra]
          {{- include "quorra.member" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
