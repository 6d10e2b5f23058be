{{- /*
While `recover` is set no node runs, and jobs use the volumes: one makes a new cluster from the named node's data, or one
for each node prints how recent its data is. They are not hooks, so that another upgrade with the same value does not
repeat them.
*/}}
{{- $isDry := eq (.Values.recover | default "") "dry-run" }}
{{- $named := list (.Values.recover | default "") | compact }}
{{- range $node := $isDry | ternary (include "rookery.nodes" . | fromYamlArray) $named }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $node }}-{{ $isDry | ternary "dry-run" "recover" }}
  labels:
    {{- include "rookery.labels" $ | nindent 4 }}
spec:
  # The container fails and is restarted until the node has stopped and unlocked its data.
  backoffLimit: 100
  template:
    {{- $claim := dict "name" "data" "persistentVolumeClaim" (dict "claimName" (printf "data-%s" $node)) }}
    {{- $volumes := concat (list $claim (include "rookery.configVolume" $ | fromYaml))
        (include "rookery.secretVolumes" $ | fromYamlArray) (include "rookery.nodeVolumes" $ | fromYamlArray) }}
    {{- $container := include "rookery.recoverContainer" (list $ $node $isDry) | fromYaml }}
    {{- include "rookery.jobPod" (dict "root" $ "containers" (list $container) "volumes" $volumes "restartPolicy" "OnFailure") | nindent 4 }}
{{- end }}
