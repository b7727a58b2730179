{{/* Short enough for "-INDEX-LISTENER" to fit into a name of 63 characters. */}}
{{- define "karst.name" -}}
{{ ternary .Release.Name (print .Release.Name "-karst") (contains "karst" .Release.Name) | trunc 43 | trimSuffix "-" }}
{{- end }}

{{- define "karst.domain" -}}
{{ include "karst.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "karst.labels" -}}
{app.kubernetes.io/name: karst, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}

{{/* The settings that all brokers share. toJson keeps large numbers out of exponent form. */}}
{{- define "karst.properties" -}}
{{- $listeners := list "PLAINTEXT://:9092" }}
{{- $protocols := list "PLAINTEXT:PLAINTEXT" }}
{{- range .Values.extraListeners }}
  {{- if has (int .port) (list 9092 9093 7946 9644) }}
    {{- fail (printf "extraListeners: port %d of %s is taken: 9092, 9093, 7946 and 9644 are the broker's own" (int .port) .name) }}
  {{- end }}
  {{- if and (gt (int $.Values.replicas) 1) (not (regexMatch "[{](index|hostIP)[}]" .advertised)) }}
    {{- fail (printf "extraListeners: all brokers would advertise %s: put {index} into it" .advertised) }}
  {{- end }}
  {{- $listeners = append $listeners (printf "%s://:%d" .name (int .port)) }}
  {{- $protocols = append $protocols (print .name ":PLAINTEXT") }}
{{- end }}
{{- $join := list }}
{{- range until (int .Values.replicas) }}
  {{- $join = append $join (printf "%s-%d.%s:7946" (include "karst.name" $) . (include "karst.domain" $)) }}
{{- end }}
{{- $own := dict
  "listeners" (join "," $listeners)
  "listener.security.protocol.map" (join "," $protocols)
  "karst.data" "/data"
  "karst.http.addr" "0.0.0.0:9644"
  "karst.cluster.name" (print .Release.Namespace "." (include "karst.name" .))
  "karst.cluster.addr" "0.0.0.0:9093"
  "karst.gossip.addr" "0.0.0.0:7946"
  "karst.bootstrap.expect" .Values.replicas
  "karst.join" (join "," $join) }}
{{- range $name, $value := .Values.config }}
  {{- if or (hasKey $own $name) (has $name (list "node.id" "broker.id" "advertised.listeners" "karst.cluster.advertise")) }}
    {{- fail (printf "config: the chart sets %s itself; see replicas, extraListeners and storage" $name) }}
  {{- end }}
  {{- $_ := set $own $name $value }}
{{- end }}
{{- range $name, $value := $own }}
{{ $name }}={{ if kindIs "string" $value }}{{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}{{ else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- end }}
