// Runs one load with franz-go. The arguments are its kind, `records` or `fleet`, and its job in JSON.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	linger  = 5 * time.Millisecond // the default of Java and librdkafka
	timeout = 3 * time.Minute
)

type address struct {
	Bootstrap, Authority, User, Password string
	Scram                                bool
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (a address) client(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(a.Bootstrap))
	if a.Authority != "" {
		pem, err := os.ReadFile(a.Authority)
		check(err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(pem)
		login := plain.Auth{User: a.User, Pass: a.Password}.AsMechanism()
		if a.Scram {
			login = scram.Auth{User: a.User, Pass: a.Password}.AsSha256Mechanism()
		}
		config := &tls.Config{RootCAs: roots, CurvePreferences: []tls.CurveID{tls.X25519}}
		options = append(options, kgo.DialTLSConfig(config), kgo.SASL(login))
	}

	client, err := kgo.NewClient(options...)
	check(err)
	return client
}

func main() {
	map[string]func([]byte){"records": runRecords, "fleet": runFleet}[os.Args[1]]([]byte(os.Args[2]))
}
