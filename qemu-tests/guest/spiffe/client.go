// A workload that uses go-spiffe, for the suite `identity`. It finds the Workload API by SPIFFE_ENDPOINT_SOCKET.
//
//	fetch DIR                   write everything that the API returns to DIR, and print the SPIFFE ID
//	token ID                    print a JWT-SVID for the SPIFFE ID
//	watch                       print each update and each error of an X.509 stream
//	verify CHAIN.pem            verify a certificate with the bundle of its trust domain
//	validate TOKEN AUDIENCE     validate a JWT-SVID with the bundles, and then through the API
//	dial ADDRESS PEER           make one mutual TLS connection to the SPIFFE ID PEER
//	peer LISTEN ADDRESS PEER    accept connections from PEER, and connect to it repeatedly
//	flood                       open connections and streams that are never read, and request tokens without a pause
package main

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// The audience of the tokens that it requests.
const audience = "reports"

var ctx = context.Background()

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// rawClient returns go-spiffe's generated client. The library itself neither returns CRLs nor leaves a stream unread.
func rawClient() (workload.SpiffeWorkloadAPIClient, context.Context) {
	address, _ := workloadapi.GetDefaultAddress()
	conn := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	return workload.NewSpiffeWorkloadAPIClient(conn), metadata.AppendToOutgoingContext(ctx, "workload.spiffe.io", "true")
}

func fetch(dir string) {
	write := func(name string, data []byte) { check(os.WriteFile(filepath.Join(dir, name), data, 0o644)) }
	client := must(workloadapi.New(ctx))
	x509Context := must(client.FetchX509Context(ctx))
	if len(x509Context.SVIDs) != 1 {
		check(fmt.Errorf("got %d identities", len(x509Context.SVIDs)))
	}
	svid := x509Context.DefaultSVID()
	chain, key, err := svid.Marshal()
	check(err)
	write("svid.pem", chain)
	write("key.pem", key)
	write("bundle.pem", must(must(x509Context.Bundles.GetX509BundleForTrustDomain(svid.ID.TrustDomain())).Marshal()))
	for _, bundle := range x509Context.Bundles.Bundles() {
		write(bundle.TrustDomain().Name()+".pem", must(bundle.Marshal()))
	}
	write("token.jwt", []byte(must(client.FetchJWTSVID(ctx, jwtsvid.Params{Audience: audience})).Marshal()))
	for _, bundle := range must(client.FetchJWTBundles(ctx)).Bundles() {
		write(bundle.TrustDomain().Name()+".jwks", must(bundle.Marshal()))
	}
	raw, withHeader := rawClient()
	var crls []byte
	for _, crl := range must(must(raw.FetchX509Bundles(withHeader, &workload.X509BundlesRequest{})).Recv()).Crl {
		crls = append(crls, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: crl})...)
	}
	write("crls.pem", crls)
	fmt.Println(svid.ID)
}

type watcher struct{}

func (watcher) OnX509ContextUpdate(update *workloadapi.X509Context) {
	fmt.Println("update", update.DefaultSVID().ID)
}

func (watcher) OnX509ContextWatchError(err error) { fmt.Println("error:", err) }

func verify(path string) {
	var chain [][]byte
	for block, rest := pem.Decode(must(os.ReadFile(path))); block != nil; block, rest = pem.Decode(rest) {
		chain = append(chain, block.Bytes)
	}
	id, _, err := x509svid.ParseAndVerify(chain, must(workloadapi.FetchX509Bundles(ctx)))
	check(err)
	fmt.Println("verified", id)
}

// validate exits with the number of validators that rejected the token.
func validate(token, audience string) {
	rejections := 0
	report := func(validator string, svid *jwtsvid.SVID, err error) {
		if err != nil {
			rejections++
			fmt.Println(validator, "rejected:", err)
		} else {
			fmt.Println(validator, "accepted", svid.ID)
		}
	}
	svid, err := jwtsvid.ParseAndValidate(token, must(workloadapi.FetchJWTBundles(ctx)), []string{audience})
	report("library", svid, err)
	svid, err = workloadapi.ValidateJWTSVID(ctx, token, audience)
	report("API", svid, err)
	os.Exit(rejections)
}

// exchange sends a byte each way, and prints the peer's ID, serial number and root as peer.py does.
func exchange(side string, conn *tls.Conn) error {
	defer conn.Close()
	if _, err := conn.Write([]byte{'.'}); err != nil {
		return err
	}
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		return err
	}
	chain := conn.ConnectionState().PeerCertificates
	fmt.Printf("%s %s %x %x\n", side, chain[0].URIs[0], chain[0].SerialNumber, chain[1].AuthorityKeyId)
	return nil
}

func dial(source *workloadapi.X509Source, address, peer string) error {
	authorizer := tlsconfig.AuthorizeID(spiffeid.RequireFromString(peer))
	conn, err := tls.Dial("tcp", address, tlsconfig.MTLSClientConfig(source, source, authorizer))
	if err != nil {
		return err
	}
	return exchange("dialed", conn)
}

func peer(listen, address, peer string) {
	report := func(err error) {
		if err != nil {
			fmt.Println("failure:", err)
		}
	}
	source := must(workloadapi.NewX509Source(ctx))
	authorizer := tlsconfig.AuthorizeID(spiffeid.RequireFromString(peer))
	listener := must(tls.Listen("tcp", listen, tlsconfig.MTLSServerConfig(source, source, authorizer)))
	go func() {
		for range source.Updated() {
			bundle := must(source.GetX509BundleForTrustDomain(spiffeid.RequireFromString(peer).TrustDomain()))
			fmt.Println("trusts", len(bundle.X509Authorities()))
		}
	}()
	go func() {
		for {
			report(dial(source, address, peer))
			time.Sleep(500 * time.Millisecond)
		}
	}()
	for {
		conn := must(listener.Accept()).(*tls.Conn)
		go func() { report(exchange("accepted", conn)) }()
	}
}

// flood prints "limited" when smd closes a connection, and continues.
func flood() {
	// On a slow machine, the requests would leave no time to open the connections.
	connected := make(chan struct{})
	for range 4 {
		raw, withHeader := rawClient()
		for range 32 {
			must(raw.FetchX509SVID(withHeader, &workload.X509SVIDRequest{}))
		}
		go func() {
			<-connected
			for {
				must(raw.FetchJWTSVID(withHeader, &workload.JWTSVIDRequest{Audience: []string{audience}}))
			}
		}()
	}
	address, _ := workloadapi.GetDefaultAddress()
	// Together with those above, these exceed a zone's limit.
	idle := make([]net.Conn, 2048)
	for i := range idle {
		idle[i] = must(net.Dial("unix", strings.TrimPrefix(address, "unix://")))
	}
	close(connected)
	_, err := idle[len(idle)-1].Read(make([]byte, 1))
	fmt.Println("limited:", err)
	time.Sleep(time.Hour)
	runtime.KeepAlive(idle)
}

func main() {
	args := os.Args[1:]
	is := func(command string, count int) bool { return len(args) == count+1 && args[0] == command }
	switch {
	case is("fetch", 1):
		fetch(args[1])
	case is("token", 1):
		params := jwtsvid.Params{Audience: audience, Subject: spiffeid.RequireFromString(args[1])}
		fmt.Println(must(workloadapi.FetchJWTSVID(ctx, params)).Marshal())
	case is("watch", 0):
		check(workloadapi.WatchX509Context(ctx, watcher{}))
	case is("verify", 1):
		verify(args[1])
	case is("validate", 2):
		validate(args[1], args[2])
	case is("dial", 2):
		check(dial(must(workloadapi.NewX509Source(ctx)), args[1], args[2]))
	case is("peer", 3):
		peer(args[1], args[2], args[3])
	case is("flood", 0):
		flood()
	default:
		check(errors.New("unknown command; see client.go"))
	}
}
