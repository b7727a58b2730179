#!/bin/sh
# Writes the stores in this directory with OpenSSL 3 and Java's keytool. The key protects nothing.
set -e
cd "$(dirname "$0")"
rm -f ./*.pem ./*.p12 ./*.jks
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -keyout key.pem -out cert.pem -utf8 -multivalue-rdn \
  -subj '/DC=shop/C=DE/O=Müller, "A" <#1>;/OU= x +UID=u7/serialNumber=42/emailAddress=a@b.example/CN=a=b'
openssl ec -in key.pem -out key-sec1.pem
openssl pkcs8 -topk8 -in key.pem -passout pass:key-secret -out key-aes.pem
openssl pkcs8 -topk8 -in key.pem -passout pass:key-secret -v1 PBE-SHA1-3DES -out key-3des.pem
openssl pkcs12 -export -in cert.pem -inkey key.pem -name a -passout pass:secret -out store.p12
openssl pkcs12 -export -in cert.pem -inkey key.pem -passout pass:secret -legacy -out legacy.p12
openssl pkcs12 -export -in cert.pem -inkey key.pem -passout pass: -out empty.p12
openssl pkcs12 -export -in cert.pem -nokeys -passout pass:secret -out trust-openssl.p12
openssl pkcs12 -export -in cert.pem -nokeys -passout pass: -out trust-empty.p12
keytool -importkeystore -srckeystore store.p12 -srcstorepass secret -srcalias a \
  -destkeystore store.jks -deststoretype JKS -deststorepass secret -destkeypass key-secret
keytool -importcert -noprompt -file cert.pem -keystore trust.jks -storetype JKS -storepass secret
keytool -importcert -noprompt -file cert.pem -keystore trust.p12 -storetype PKCS12 -storepass secret
cp store.p12 two-keys.p12
keytool -genkeypair -keyalg EC -alias b -dname CN=b -keystore two-keys.p12 -storepass secret
openssl req -x509 -new -key key.pem -days 36500 -subj /CN=old-root -set_serial -99 -out negative.pem
cp trust.p12 trust-negative.p12
keytool -importcert -noprompt -alias old -file negative.pem -keystore trust-negative.p12 -storepass secret
