#!/bin/sh
# Writes the stores in this directory with OpenSSL 3.0, Java 25 and NSS, and records in trusted.txt
# what Java trusts in each. The keys protect nothing.
set -e
cd "$(dirname "$0")"
rm -f ./*.pem ./*.p12 ./*.jks
tmp=$(mktemp -d)
trap 'rm -r "$tmp"' EXIT
issue() {
  name=$1 && shift
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj "/CN=$name" \
    -keyout "$tmp/$name.key" -out "$tmp/$name.pem" "$@"
}
pack() { openssl pkcs12 -export -in "$tmp/leaf.pem" -inkey "$tmp/leaf.key" -passout pass:secret "$@"; }
trust() { # FROM TO CERTIFICATE [OPTION...]
  from=$1 to=$2 name=$3 && shift 3
  cp "$from" "$to"
  keytool -importcert -noprompt -alias "$name" -file "$tmp/$name.pem" -keystore "$to" -storepass secret "$@"
}
issue ca
issue other
issue leaf -CA "$tmp/ca.pem" -CAkey "$tmp/ca.key"
cat "$tmp/ca.pem" "$tmp/other.pem" >"$tmp/both.pem"

pack -out "$tmp/leaf.p12"
pack -certfile "$tmp/both.pem" -out chain.p12
pack -certfile "$tmp/ca.pem" -legacy -out chain-rc2.p12
pack -certfile "$tmp/ca.pem" -nomac -out no-mac.p12
trust chain.p12 chain+ca.p12 ca
trust chain.p12 chain+other.p12 other
trust chain-rc2.p12 rc2+other.p12 other
trust no-mac.p12 no-mac+other.p12 other
trust "$tmp/leaf.p12" leaf+ca.p12 ca
trust leaf+ca.p12 leaf+ca+other.p12 other
trust "$tmp/leaf.p12" leaf+other.p12 other
trust leaf+other.p12 leaf+other+ca.p12 ca
cp chain.p12 two-keys.p12
keytool -genkeypair -keyalg EC -alias second -dname CN=second -keystore two-keys.p12 -storepass secret
keytool -importcert -noprompt -file "$tmp/ca.pem" -keystore cacerts.p12 -storepass secret \
  -J-Dkeystore.pkcs12.certProtectionAlgorithm=NONE -J-Dkeystore.pkcs12.macAlgorithm=NONE
java Trusted.java ./*.p12 >trusted.txt

# Files that need a conversion, and JKS passwords that are not ASCII.
pack -macalg sha384 -out sha384.p12
certutil -N -d "$tmp" --empty-password
pk12util -i chain.p12 -d "$tmp" -W secret
pk12util -o ber.p12 -n leaf -d "$tmp" -W secret
openssl pkcs8 -topk8 -in "$tmp/leaf.key" -v2 des3 -passout pass:secret | cat - "$tmp/leaf.pem" >pbes2-3des.pem
jks() {
  LC_ALL=C.UTF-8 keytool -genkeypair -keyalg EC -dname CN=leaf -storetype JKS -keystore "$1" -storepass "$2" -keypass "$2"
}
jks latin1.jks pässwört
jks cyrillic.jks пароль
