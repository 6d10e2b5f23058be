{{- /* Creates or reconfigures the streams and work queues of the values. It never removes one. */}}
{{- $api := include "rookery.asAdministrator" . | fromYamlArray }}
{{- $commands := list }}
{{- range $kind, $entries := dict "stream" .Values.streams "queue" .Values.queues }}
{{- range $name, $entry := $entries }}
{{- /* `--set streams.NAME=null` leaves an empty entry. */}}
{{- if $entry }}
{{- $options := list "--replace" }}
{{- range $key, $value := omit $entry "filters" }}
{{- if kindIs "bool" $value }}
{{- if $value }}
{{- $options = append $options (printf "--%s" (kebabcase $key)) }}
{{- end }}
{{- else }}
{{- /* Helm reads numbers as floats, and would print a million as 1e+06. */}}
{{- $text := kindIs "string" $value | ternary $value (int64 $value) }}
{{- $options = append $options (printf "--%s=%v" (kebabcase $key) $text) }}
{{- end }}
{{- end }}
{{- $commands = append $commands (concat (list $kind "add") $options $api (list "--" $name) $entry.filters) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and $commands (not .Values.recover) }}
{{- /*
Without `--wait`, the job starts with the rollout. In an upgrade, old nodes may not know the route (3) or an option (1),
and new ones refuse (1) until the last node is upgraded. So retries have to outlast the rollout.
*/}}
{{- $perNode := add (include "rookery.drainDelay" .) .Values.drain.timeoutSeconds .Values.minReadySeconds 60 }}
{{- $retryFor := printf "%vs" (max 240 (mul .Values.replicas $perNode)) }}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" $commands "credentials" true
    "retryOn" "1,3,4,6,7" "retryFor" $retryFor) }}
{{- /*
An installation runs it before first-user, so that no user can publish or subscribe too early. An upgrade runs it
afterwards, so that it cannot hold up a change of the rules.
*/}}
{{ include "rookery.hookJob" (dict "root" . "name" "streams" "hook" "post-install,post-upgrade,post-rollback"
    "weight" (.Release.IsInstall | ternary 0 3) "backoffLimit" 2 "ttl" 15 "pod" $pod) }}
{{- end }}
