{{- $name := include "karst.name" . }}
{{- $advertised := list (printf "PLAINTEXT://$(POD_NAME).%s:9092" (include "karst.domain" .)) }}
{{- range .Values.extraListeners }}
  {{- $advertised = append $advertised (print .name "://" .advertised | replace "{index}" "$(KARST_NODE_ID)" | replace "{hostIP}" "$(HOST_IP)") }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "karst.labels" . }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicas }}
  # No broker is ready before a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "karst.labels" . }}
  template:
    metadata:
      labels: {{ include "karst.labels" . }}
      annotations: {{ merge (dict "checksum/config" (include "karst.properties" . | sha256sum)) .Values.podAnnotations | toJson }}
    spec:
      # A Service named kafka or karst would add variables that look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add .Values.drainTimeoutSeconds 60 }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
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
                  matchLabels: {{ include "karst.labels" . }}
      {{- end }}
      containers:
        - name: karst
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, /etc/karst/server.properties]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: KARST_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: KARST_ADVERTISED_LISTENERS
              value: {{ join "," $advertised | quote }}
            - name: KARST_CLUSTER_ADVERTISE
              value: "$(POD_NAME).{{ include "karst.domain" . }}:9093"
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9093}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: http, containerPort: 9644}
            {{- range .Values.extraListeners }}
            - {containerPort: {{ .port }}}
            {{- end }}
          # /healthz also answers during log recovery and while the broker waits for others.
          livenessProbe:
            httpGet: {path: /healthz, port: 9644}
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: 9644}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # The broker that restarted before this one may still be catching up. SIGTERM then hands the leaderships over.
            preStop:
              exec:
                command: [/kctl, cluster, health, --wait, --timeout, {{ .Values.drainTimeoutSeconds }}s]
          resources: {{ toJson .Values.resources }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/karst, readOnly: true}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        {{- if not .Values.storage.persistent }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- if .Values.storage.persistent }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
  {{- end }}
