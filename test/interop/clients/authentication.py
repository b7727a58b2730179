"""Reads the attempts of TestEveryClientAuthenticatesWithEveryMechanism from standard input and prints the outcome of each: authentication.py confluent|kafka-python"""
import logging
import queue
import sys
import threading
import time
import uuid


def confluent(addr, ca, method, user, secret, topic):
    from confluent_kafka import KafkaError, Producer

    results = []
    config = {"bootstrap.servers": addr, "ssl.ca.location": ca, "error_cb": results.append}
    if method == "certificate":
        config |= {"security.protocol": "SSL", "ssl.certificate.location": secret, "ssl.key.location": secret}
    elif method == "OAUTHBEARER":
        config |= {"security.protocol": "SASL_SSL", "sasl.mechanism": method, "oauth_cb": lambda _: (secret, time.time() + 3600)}
    else:
        config |= {"security.protocol": "SASL_SSL", "sasl.mechanism": method, "sasl.username": user, "sasl.password": secret}
    producer = Producer(config)
    producer.produce(topic, b"v", on_delivery=lambda err, _: results.append(err))
    while not results:
        producer.poll(0.05)
    if results[0] is None:
        return "written"
    if "alert certificate expired" in results[0].str():  # librdkafka reports this alert as _SSL or as _TRANSPORT
        return "not authenticated"
    outcomes = {KafkaError._AUTHENTICATION: "not authenticated", KafkaError.TOPIC_AUTHORIZATION_FAILED: "not authorized"}
    return outcomes.get(results[0].code(), repr(results[0]))


def kafka_python(addr, ca, method, user, secret, topic):
    from kafka import KafkaProducer, errors
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class Token(AbstractTokenProvider):
        def token(self):
            return secret

    if method == "certificate":
        config = dict(security_protocol="SSL", ssl_certfile=secret, ssl_keyfile=secret)
    else:
        config = dict(security_protocol="SASL_SSL", sasl_mechanism=method, sasl_plain_username=user, sasl_plain_password=secret,
                      sasl_oauth_token_provider=Token())
    results = queue.Queue()

    def send():
        try:
            with KafkaProducer(bootstrap_servers=addr, ssl_cafile=ca, client_id=client_id, **config) as producer:
                producer.send(topic, b"v").get(60)
            results.put(None)
        except Exception as err:
            results.put(err)

    def refused(err):
        return isinstance(err, errors.SaslAuthenticationFailedError) or "ALERT_CERTIFICATE_EXPIRED" in str(err)

    # The library retries a failed authentication until it times out, and only logs the error.
    def watch(record):
        if client_id in record.threadName and record.msg.startswith("Bootstrap connection to") and refused(record.args[1]):
            results.put(record.args[1])
        return True

    client_id = str(uuid.uuid4())
    logging.getLogger("kafka.net.manager").addFilter(watch)
    threading.Thread(target=send, name=client_id, daemon=True).start()
    err = results.get()
    if refused(err):
        return "not authenticated"
    if isinstance(err, errors.TopicAuthorizationFailedError):
        return "not authorized"
    return "written" if err is None else repr(err)


write = {"confluent": confluent, "kafka-python": kafka_python}[sys.argv[1]]
for line in sys.stdin:
    print(write(*line.rstrip("\n").split("\t")))
