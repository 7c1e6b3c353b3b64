{{/* The name of the StatefulSet. Kubernetes appends up to 11 characters to it in a label of 63. */}}
{{- define "muster.name" -}}
{{- ternary .Release.Name (printf "%s-muster" .Release.Name) (contains "muster" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "muster.domain" -}}
{{ include "muster.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "muster.selector" -}}
app.kubernetes.io/name: muster
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "muster.labels" -}}
{{ include "muster.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/*
The flags of a node. Unlike a ConfigMap they belong to a revision, so a wrong setting never reaches the pods that were not upgraded.
They do not depend on the number of replicas, so scaling restarts no node. join names all five possible pods: if the first three lose
their volumes, they must find the others instead of creating a second cluster.
*/}}
{{- define "muster.flags" -}}
{{- $_ := required "set settings.public-url to the root of the API as clients reach it, like https://muster.example.org/api" (get .Values.settings "public-url") -}}
{{- $_ := required "set settings.public-bus-url to the bus as agents reach it, like amqps://bus.muster.example.org:5671" (get .Values.settings "public-bus-url") -}}
{{- $join := list -}}
{{- range until 5 -}}
{{- $join = append $join (printf "%s-%d.%s:8001" (include "muster.name" $) . (include "muster.domain" $)) -}}
{{- end -}}
{{- $own := dict
  "name" "$(POD_NAME)" "advertise" (printf "$(POD_NAME).%s" (include "muster.domain" .))
  "data" "/var/lib/muster" "http" ":8000" "cluster" ":8001" "gossip" ":8002" "admin-listen" ":8003" "bus-listen" ":5671"
  "bootstrap-expect" 3 "join" (join "," $join)
  "token-file" "/etc/muster/secrets/join-secret" "admin-password-file" "/etc/muster/secrets/admin-password" -}}
{{- range $name, $value := $own }}
- {{ printf "--%s=%v" $name $value | quote }}
{{- end }}
{{- range $name, $value := .Values.settings }}
{{- $text := ternary (toString $value) (toJson $value) (kindIs "string" $value) }}
{{- if hasKey $own $name }}{{ fail (printf "remove settings.%s: the chart sets it" $name) }}{{ end }}
{{- if regexMatch "://[^/@:]*:[^/@]*@" $text }}{{ fail (printf "settings.%s has a password: put it into the Secret, and name its file" $name) }}{{ end }}
- {{ printf "--%s=%s" $name $text | replace "$" "$$" | quote }}
{{- end }}
{{- end -}}
