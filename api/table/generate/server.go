package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

const startTimeout = 5 * time.Minute

// server is a kube-apiserver over its own etcd, both on loopback, with all APIs enabled.
type server struct {
	url, token, dir string
	client          *http.Client
	processes       []*exec.Cmd
	toEtcd          recording
}

// recording holds the bytes that the apiserver sent to etcd.
type recording struct {
	sync.Mutex
	bytes.Buffer
}

func (r *recording) Write(data []byte) (int, error) {
	r.Lock()
	defer r.Unlock()
	return r.Buffer.Write(data)
}

// start runs both programs. `off` lists group versions and resources to disable. The caller defers stop first.
func (s *server) start(apiserver, etcd string, off []string) {
	var err error
	s.dir, err = os.MkdirTemp("", "fairlead-generate")
	must(err)
	s.token = rand.Text()
	tokens, key := filepath.Join(s.dir, "tokens"), filepath.Join(s.dir, "key")
	write(tokens, s.token+",generate,1,system:masters\n")
	write(key, signingKey())

	etcdAddress, address := freeAddress(), freeAddress()
	s.run(etcd, "--data-dir="+filepath.Join(s.dir, "etcd"), "--listen-peer-urls=http://"+freeAddress(),
		"--listen-client-urls=http://"+etcdAddress, "--advertise-client-urls=http://"+etcdAddress)
	apis := "api/all=true"
	for _, name := range off {
		apis += "," + name + "=false"
	}
	_, port, _ := strings.Cut(address, ":")
	s.run(apiserver, "--etcd-servers=http://"+s.relay(etcdAddress), "--bind-address=127.0.0.1", "--secure-port="+port,
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--cert-dir="+s.dir, "--token-auth-file="+tokens,
		"--authorization-mode=RBAC", "--service-cluster-ip-range=10.0.0.0/24", "--service-account-key-file="+key,
		"--service-account-signing-key-file="+key, "--service-account-issuer=https://kubernetes.default.svc",
		"--runtime-config="+apis, "--feature-gates=AllAlpha=true,AllBeta=true")
	s.url = "https://" + address
	s.waitUntilReady()
}

func (s *server) waitUntilReady() {
	for deadline := time.Now().Add(startTimeout); time.Now().Before(deadline); time.Sleep(time.Second) {
		roots := x509.NewCertPool()
		if certificate, err := os.ReadFile(filepath.Join(s.dir, "apiserver.crt")); err != nil || !roots.AppendCertsFromPEM(certificate) {
			continue
		}
		s.client = &http.Client{Timeout: startTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
		if code, _, err := s.request("GET", "/readyz", "", ""); err == nil && code == http.StatusOK {
			return
		}
	}
	output, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	log.Panicf("kube-apiserver is not ready after %s:\n%s", startTimeout, output[max(0, len(output)-4000):])
}

func (s *server) run(program string, arguments ...string) {
	output, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	defer output.Close()
	command := exec.Command(program, arguments...)
	command.Stdout, command.Stderr = output, output
	must(command.Start())
	s.processes = append(s.processes, command)
}

func (s *server) stop() {
	for _, command := range s.processes {
		_ = command.Process.Kill()
		_ = command.Wait()
	}
	must(os.RemoveAll(s.dir))
}

// relay forwards connections to etcd, records what is sent, and returns its own address.
func (s *server) relay(to string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := net.Dial("tcp", to)
		if err != nil {
			return // etcd is still starting; the apiserver retries
		}
		defer out.Close()
		go io.Copy(in, out)
		_, _ = io.Copy(out, io.TeeReader(in, &s.toEtcd))
	}
	go func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			go forward(in)
		}
	}()
	return listener.Addr().String()
}

func (s *server) request(method, path, accept, body string) (int, []byte, error) {
	request, err := http.NewRequest(method, s.url+path, strings.NewReader(body))
	must(err)
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", accept)
	response, err := s.client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	return response.StatusCode, data, err
}

// call decodes the response to a request that must succeed.
func (s *server) call(method, path, accept, body string, into any) {
	code, data, err := s.request(method, path, accept, body)
	must(err)
	if code >= 300 {
		log.Panicf("%s %s: %d %s", method, path, code, data)
	}
	must(json.Unmarshal(data, into))
}

func (s *server) get(path string, into any) { s.call("GET", path, "application/json", "", into) }

// keyPrefix requests an object that does not exist, and returns the part of the etcd key between /registry/ and the namespace.
func (s *server) keyPrefix(r *resourceInfo) string {
	name := "probe-" + strings.ToLower(rand.Text())
	_, _, err := s.request("GET", r.collection()+"/"+name, "application/json", "")
	must(err)
	s.toEtcd.Lock()
	defer s.toEtcd.Unlock()
	found := regexp.MustCompile(`/registry/([a-z0-9./]+?)/(default/)?` + name).FindSubmatch(s.toEtcd.Bytes())
	if found == nil {
		log.Panicf("GET %s read no key from etcd", r.collection())
	}
	s.toEtcd.Reset()
	return string(found[1])
}

func freeAddress() string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer listener.Close()
	return fmt.Sprint(listener.Addr())
}

func signingKey() string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	der, err := x509.MarshalECPrivateKey(key)
	must(err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}
