{{/* The name of the StatefulSet and the Service. Longer ones would overflow the labels that Kubernetes derives. */}}
{{- define "quorra.name" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" .Release.Name) }}
{{- fail "the release name is part of DNS names, so it must start with a letter and have no dots" }}
{{- end }}
{{- ternary .Release.Name (print .Release.Name "-quorra") (contains "quorra" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "quorra.selector" -}}
app.kubernetes.io/name: quorra
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: member
{{- end }}

{{- define "quorra.scheme" -}}
{{ .Values.tlsSecret | empty | ternary "http" "https" }}
{{- end }}

{{/* A member's host name is its pod's name in this domain. */}}
{{- define "quorra.domain" -}}
{{ include "quorra.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* NAME=PEER_URL of one member. Takes a list of the chart and the pod's ordinal. */}}
{{- define "quorra.peer" -}}
{{- $chart := first . }}
{{- $pod := printf "%s-%d" (include "quorra.name" $chart) (last .) }}
{{- printf "%s=%s://%s.%s:2380" $pod (include "quorra.scheme" $chart) $pod (include "quorra.domain" $chart) }}
{{- end }}

{{/* The same for all members, separated by commas. */}}
{{- define "quorra.peers" -}}
{{- range until (int .Values.replicas) }}{{ if . }},{{ end }}{{ include "quorra.peer" (list $ .) }}{{ end }}
{{- end }}

{{/* The StatefulSet before this change, as JSON. replicas is 0 if there is none, and under helm template. */}}
{{- define "quorra.live" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorra.name" .) }}
{{- $replicas := dig "spec" "replicas" 0 $set | int }}
{{- $ready := dig "status" "readyReplicas" 0 $set | int }}
{{- dict "replicas" $replicas "isDown" (and (not (empty $set)) (eq $ready 0)) "isReady" (eq $ready $replicas) | toJson }}
{{- end }}

{{/* What the pods of members and of jobs have in common. It ends in the list of volumes. */}}
{{- define "quorra.pod" -}}
automountServiceAccountToken: false
# A Service named etcd would otherwise add variables that look like settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
volumes:
  {{- with .Values.tlsSecret }}
  - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
  {{- end }}
  {{- with .Values.rootPasswordSecret }}
  - {name: root, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
  {{- end }}
  {{- with .Values.peerSecret }}
  - {name: peer, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
  {{- end }}
{{- end }}

{{/* What their containers have in common. It ends in the list of volume mounts. */}}
{{- define "quorra.container" -}}
image: {{ print .Values.image.repository ":" .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  {{- if .Values.tlsSecret }}
  - {name: tls, mountPath: /secrets/tls, readOnly: true}
  {{- end }}
  {{- if .Values.rootPasswordSecret }}
  - {name: root, mountPath: /secrets/root, readOnly: true}
  {{- end }}
{{- end }}

{{/* The variables with which quorractl logs in, as items of a container's env. */}}
{{- define "quorra.credentials" -}}
{{- if .Values.tlsSecret }}
- {name: ETCDCTL_CACERT, value: /secrets/tls/ca.crt}
- {name: ETCDCTL_CERT, value: /secrets/tls/tls.crt}
- {name: ETCDCTL_KEY, value: /secrets/tls/tls.key}
{{- end }}
{{- if .Values.rootPasswordSecret }}
- {name: ETCDCTL_USER, value: root}
- {name: ETCDCTL_PASSWORD_FILE, value: /secrets/root/password}
{{- end }}
{{- end }}

{{/* A hook that runs one quorractl command. Takes a dict of chart, name, hooks, weight and arguments. With asksAllPods,
the pods beyond replicas are endpoints too: during a scale-down, they may be the only ones that run. */}}
{{- define "quorra.job" -}}
{{- $chart := .chart }}
{{- $name := include "quorra.name" $chart }}
{{- $endpoints := list }}
{{- range until (int $chart.Values.replicas) }}
{{- $url := printf "%s://%s-%d.%s:2379" (include "quorra.scheme" $chart) $name . (include "quorra.domain" $chart) }}
{{- $endpoints = append $endpoints $url }}
{{- end }}
{{- if .asksAllPods }}
{{- range untilStep (int $chart.Values.replicas) 5 1 }}
{{- $endpoints = append $endpoints (printf "%s-%d.%s:2379" $name . (include "quorra.domain" $chart)) }}
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .name }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-weight: {{ quote .weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The job must not outlive Helm's default timeout, or it could act after the upgrade was given up.
  activeDeadlineSeconds: 280
  backoffLimit: 10
  template:
    metadata:
      annotations: {{ toJson $chart.Values.jobs.podAnnotations }}
    spec:
      restartPolicy: OnFailure
      {{- include "quorra.pod" $chart | nindent 6 }}
      containers:
        - name: quorractl
          command: {{ prepend .arguments "quorractl" | toJson }}
          {{- include "quorra.container" $chart | nindent 10 }}
          resources: {{ toJson $chart.Values.jobs.resources }}
          env:
            - {name: ETCDCTL_ENDPOINTS, value: {{ join "," $endpoints | quote }}}
            - {name: ETCDCTL_DIAL_TIMEOUT, value: 10s}
            - {name: ETCDCTL_COMMAND_TIMEOUT, value: 30s}
            {{- include "quorra.credentials" $chart | indent 12 }}
{{- end }}
