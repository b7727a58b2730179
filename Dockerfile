# Two images: the default target holds the static binary and certificates; `--target compat` stands
# in for other Kafka images. See docs/install.md. Use nothing that only BuildKit has: the classic
# builder must work too.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=
ARG COMMIT=unknown
ARG DATE=unknown
# A higher GOGC makes the compiler faster, at the cost of more memory.
RUN CGO_ENABLED=0 GOGC=800 go build -trimpath -gcflags=all=-dwarf=false \
      -ldflags "-s -w -X main.version=$VERSION -X main.commit=$COMMIT -X main.date=$DATE" -o /out/kctl ./cmd/kctl
RUN mkdir /out/licenses && cp LICENSE internal/schema/proto/NOTICE /out/licenses && \
      scripts/licenses.sh /out/kctl >/out/licenses/THIRD_PARTY_LICENSES
# A new named volume takes its owner from the image's directory, so the data paths of other Kafka images exist too.
WORKDIR /out/dirs
RUN mkdir -p data bitnami/kafka/data var/lib/kafka/data kafka tmp/kraft-combined-logs tmp/kafka-logs
# The public authorities, for a bucket over HTTPS.
WORKDIR /out/trust/etc/ssl/certs
RUN cat /usr/share/ca-certificates/mozilla/*.crt >ca-certificates.crt

FROM scratch AS plain
COPY --from=build /out/kctl /kctl
COPY --from=build /out/licenses /licenses
COPY --from=build /out/trust /
COPY --from=build --chown=65532:65532 /out/dirs /
ENV KARST_IMAGE=plain
USER 65532:65532
VOLUME /data
EXPOSE 9092 19092 9093 7946/tcp 7946/udp 9644
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --start-period=30s CMD ["/kctl", "check", "health"]
ENTRYPOINT ["/kctl"]
CMD ["serve"]

FROM debian:12-slim AS rootfs
RUN apt-get update && apt-get install -y --no-install-recommends busybox-static ca-certificates curl netcat-openbsd procps
COPY --from=build /out/kctl /rootfs/kctl
COPY packaging/compat /compat
RUN /compat/make-rootfs /rootfs

FROM scratch AS compat
COPY --from=rootfs /rootfs /
COPY --from=build /out/licenses /licenses
ENV KARST_IMAGE=compat PATH=/usr/local/bin:/usr/bin:/usr/sbin KAFKA_HOME=/opt/kafka
USER 1001:0
WORKDIR /home/appuser
VOLUME /data
EXPOSE 9092
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --start-period=30s CMD ["/usr/bin/karst-health"]
ENTRYPOINT ["/usr/bin/karst-entrypoint"]
CMD ["serve"]

# The default target. Its stage stands early because the classic builder runs all stages before a target.
FROM plain
