package configload

import "testing"

func TestClientCertificatesRequireATrustStore(t *testing.T) {
	const tls = "karst.data=/d\nlisteners=SSL://127.0.0.1:9093\nssl.keystore.location=/k\n"
	const required = tls + "ssl.client.auth=required\n"
	advice := []string{"no trust store is set", "/etc/ssl/certs/ca-certificates.crt"}
	runCases(t, []loadCase{
		{name: "required", file: required, wantErr: advice},
		{name: "requested", file: tls + "ssl.client.auth=requested", wantErr: advice},
		{name: "for one listener", file: tls + "listener.name.ssl.ssl.client.auth=required", wantErr: advice},
		{name: "embedded", file: required, embedded: true, wantErr: advice},
		{name: "upgrade", file: required, dirs: "/d/raft", warned: advice},
		{name: "system bundle", file: required + "ssl.truststore.location=/etc/ssl/certs/ca-certificates.crt"},
		{name: "trust store of the listener", file: required + "listener.name.ssl.ssl.truststore.location=/ca"},
		{name: "no client certificates", file: tls},
	})
}

func TestKafkaImageSecurityVariablesAreTranslated(t *testing.T) {
	const secure = "KAFKA_LISTENERS=SASL_SSL://:9092 KAFKA_SSL_KEYSTORE_LOCATION=/k "
	const bitnami = "KARST_IMAGE=compat KAFKA_CFG_LISTENERS=CLIENT://:9092 KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SSL "
	runCases(t, []loadCase{
		{
			name: "underscores in listener and mechanism", file: "listener.name.sasl_ssl.ssl.client.auth=none",
			env: secure + "KAFKA_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=required" +
				" KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_CONNECTIONS_MAX_REAUTH_MS=5",
			want: "listener.name.sasl_ssl.ssl.client.auth=required listener.name.sasl_ssl.scram-sha-256.connections.max.reauth.ms=5" +
				" sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN",
			warned: []string{"any CA that the system trusts"},
		},
		{
			name: "capitals and a typo", env: secure,
			file: "listener.name.SASL_SSL.ssl.client.auth=required\nlistener.name.sasl.ssl.client.auth=none",
			want: "listener.name.sasl_ssl.ssl.client.auth=required", warned: []string{"listener.name.sasl.ssl.client.auth: has no effect"},
		},
		{name: "JAAS file", env: secure + "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas", want: "karst.sasl.jaas.file=/jaas"},
		{
			name: "Apache and Confluent",
			env:  "KAFKA_ADVERTISED_LISTENERS=SSL://k1:9093 KAFKA_SSL_KEYSTORE_FILENAME=k.jks KAFKA_SSL_KEY_CREDENTIALS=../../../run/id",
			want: "ssl.keystore.location=/etc/kafka/secrets/k.jks ssl.key.password=[hidden] !sasl.enabled.mechanisms",
		},
		{name: "missing credentials", env: secure + "KAFKA_SSL_KEY_CREDENTIALS=none", wantErr: []string{"KAFKA_SSL_KEY_CREDENTIALS"}},
		{
			name: "unused without TLS", env: "KAFKA_SSL_KEY_CREDENTIALS=none KAFKA_OPTS=-Djava.security.auth.login.config=/j",
			want: "!karst.sasl.jaas.file",
		},
		{
			name: "Bitnami PEM", env: bitnami + "KAFKA_TLS_TYPE=PEM", dirs: "/bitnami/kafka/config/certs/kafka.keystore.pem",
			want: "karst.ssl.key.location=/bitnami/kafka/config/certs/kafka.keystore.key ssl.client.auth=required",
		},
		{
			name: "Bitnami JKS", env: bitnami + "KAFKA_CERTIFICATE_PASSWORD=x KAFKA_TLS_CLIENT_CLIENT_AUTH=none",
			dirs: "/opt/bitnami/kafka/config/certs/kafka.keystore.jks",
			want: "ssl.keystore.password=[hidden] listener.name.client.ssl.client.auth=none",
		},
		{
			name: "Strimzi's secrets from files",
			file: "listeners=TLS-9093://:9093\nlistener.security.protocol.map=TLS-9093:SSL\nconfig.providers=s\n" +
				"listener.name.tls-9093.ssl.keystore.key=${s:key}\nlistener.name.tls-9093.ssl.keystore.certificate.chain=${s:crt}",
			env: "KARST_LISTENER_NAME_TLS___9093_SSL_KEYSTORE_KEY_FILE=/run/id" +
				" KARST_LISTENER_NAME_TLS_9093_SSL_KEYSTORE_CERTIFICATE_CHAIN_FILE=/run/id",
			want: "listener.name.tls-9093.karst.ssl.key.location=/run/id listener.name.tls-9093.ssl.keystore.location=/run/id",
		},
	})
}
