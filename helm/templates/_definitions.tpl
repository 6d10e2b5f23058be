{{/*
The file for `rookery apply`: definitions.file, or else `streams` and `queues` as TOML. Empty if there is neither.
JSON strings, integers, booleans and arrays are valid TOML; toToml would write integers as floats.
*/}}
{{- define "rookery.definitions" -}}
{{- $file := dig "file" "" (.Values.definitions | default dict) }}
{{- $file }}
{{- range $section, $entries := pick .Values "streams" "queues" }}
{{- range $name, $entry := $entries }}
{{- /* `--set streams.NAME=null` leaves an empty entry. */}}
{{- if $entry }}
{{- if $file }}
{{- fail (printf "definitions.file cannot be combined with %s.%s: move it into the file (`rookery export` prints it), and set the value to null" $section $name) }}
{{- end }}
[{{ $section }}.{{ toJson $name }}]
{{- range $key, $value := $entry }}
{{ snakecase $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
