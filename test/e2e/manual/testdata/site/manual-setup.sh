# Sets up a cluster with `kctl cluster certs` instead of `kctl cluster setup`, with backups and a
# webhook at $RECEIVER. The broker ids are not in the order of the hosts.
export PACKAGE=previous.deb
install_package() {
  ssh $1 'cat >package.deb &&
    sudo apt-get install -y -o Dpkg::Options::=--force-confold ./package.deb' <$PACKAGE
}
for k in k1 k2 k3; do install_package $k; done
for k in k1 k2 k3; do ssh $k sudo install -d -o karst -m 750 /var/lib/karst; done # a mounted disk
secure() {
  kctl cluster certs $1 --install-dir /etc/karst/certs &&
    tar -C certs/$1 -c . |
    ssh $1 'sudo install -d -o karst /etc/karst/certs && sudo -u karst tar -C /etc/karst/certs -x'
}
for k in k1 k2 k3; do secure $k; done
(set -C; umask 077; head -c 24 /dev/urandom | base64 >admin.pw)
ssh k1 sudo -u karst kctl user create admin --admin --data /var/lib/karst \
  --password-file - <admin.pw
(umask 077; head -c 32 /dev/urandom | base64 >store.key)
for k in k1 k2 k3; do
  ssh $k 'sudo sh -c "umask 077; cat >/etc/karst/store.key; chown karst /etc/karst/store.key"' <store.key
  printf '%s\n' karst.store=s3://acme/karst karst.store.key=/etc/karst/store.key karst.backup=true \
    log.retention.hours=999 | ssh $k sudo tee -a /etc/karst/server.properties
  printf '%s\n' AWS_ENDPOINT_URL=$RECEIVER AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=SECRET \
    KARST_NOTIFY_URL=$RECEIVER/hook | ssh $k 'sudo sh -c "umask 077; cat >/etc/default/karst"'
done
configure() {
  printf '%s\n' node.id=$2 listeners=SASL_SSL://$1:9092 karst.http.addr=https://$1:9644 \
    ${3:+broker.rack=$3} \
    karst.bootstrap.expect=3 karst.join=k1:7946,k2:7946,k3:7946 | cat - certs/$1/server.properties |
    ssh $1 'sudo tee -a /etc/karst/server.properties >/dev/null'
}
for id in 1 2 3; do
  configure k$id $((4 - id)) zone-$id && ssh k$id sudo systemctl enable --now --no-block karst
done
kctl profile add production -b k1:9092,k2:9092,k3:9092 -X security.protocol=SASL_SSL \
  -X ssl.ca.location=$PWD/certs/ca.pem \
  -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin -X sasl.password=@$PWD/admin.pw
kctl profile use production
kctl cluster health --wait --brokers 3 --timeout 5m
