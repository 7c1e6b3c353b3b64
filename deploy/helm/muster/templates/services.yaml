# The DNS names of the pods. Nodes must find each other before they are ready, so clients do not use this Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "muster.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "muster.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "muster.selector" . | nindent 4 }}
  ports:
    - {name: cluster, port: 8001}
    - {name: admin, port: 8003}
{{- $ports := dict "api" "api" }}
{{- if or (not .Values.settings.bus) (get .Values.settings "public-stream-url") }}{{ $_ := set $ports "bus" "bus" }}{{ end }}
{{- if .Values.settings.bus }}{{ $_ := set $ports "auth" "admin" }}{{ end }}
{{- range $name, $port := $ports }}
{{- $service := get $.Values.services $name }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "muster.name" $ }}-{{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "muster.labels" $ | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- pick $service "type" "externalTrafficPolicy" "loadBalancerSourceRanges" | toYaml | nindent 2 }}
  selector: {{- include "muster.selector" $ | nindent 4 }}
  ports:
    - name: {{ $name }}
      targetPort: {{ $port }}
      {{- pick $service "port" "nodePort" | toYaml | nindent 6 }}
{{- end }}
