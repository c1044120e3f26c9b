// Generates certificate chains, verifies each with Go's crypto/x509, and prints both for src/chain_test.rs:
//
//	go run chains.go > chains.txt
//
// A line is "id|certificate" or "case|purpose|host|roots|presented|our expected verdict|Go's verdict".
package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	_ "crypto/md5"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"time"
)

var now = time.Unix(1_800_000_000, 0)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A cert is a template with its key, and then the encoded certificate.
type cert struct {
	x509.Certificate
	key crypto.Signer
	der []byte
}

type option func(*cert)
type certs = []*cert

func ec(curve elliptic.Curve) crypto.Signer { return must(ecdsa.GenerateKey(curve, rand.Reader)) }

var serial int64

// issue signs with the parent's key, or with the certificate's own if there is no parent.
func issue(parent *cert, options ...option) *cert {
	serial++
	c := &cert{key: ec(elliptic.P256())}
	c.SerialNumber, c.Subject.CommonName = big.NewInt(serial), fmt.Sprint(serial)
	c.NotBefore, c.NotAfter = now.Add(-time.Hour), now.Add(time.Hour)
	for _, apply := range options {
		apply(c)
	}
	if parent == nil {
		parent = c
	}
	c.der = must(x509.CreateCertificate(rand.Reader, &c.Certificate, &parent.Certificate, c.key.Public(), parent.key))
	return c
}

func ca(c *cert)          { c.BasicConstraintsValid, c.IsCA, c.MaxPathLen = true, true, -1 }
func notCA(c *cert)       { c.BasicConstraintsValid = true }
func expired(c *cert)     { c.NotAfter = now.Add(-time.Second) }
func notYetValid(c *cert) { c.NotBefore = now.Add(time.Second) }

func key(k crypto.Signer) option       { return func(c *cert) { c.key = k } }
func named(name string) option         { return func(c *cert) { c.Subject.CommonName = name } }
func twinOf(o *cert) option            { return func(c *cert) { c.Subject, c.key = o.Subject, o.key } }
func pathLen(n int) option             { return func(c *cert) { c.MaxPathLen, c.MaxPathLenZero = n, n == 0 } }
func usage(u x509.KeyUsage) option     { return func(c *cert) { c.KeyUsage = u } }
func eku(u ...x509.ExtKeyUsage) option { return func(c *cert) { c.ExtKeyUsage = u } }
func dns(names ...string) option       { return func(c *cert) { c.DNSNames = names } }
func email(name string) option         { return func(c *cert) { c.EmailAddresses = []string{name} } }
func uri(name string) option           { return func(c *cert) { c.URIs = []*url.URL{must(url.Parse(name))} } }
func ip(address string) option {
	return func(c *cert) { c.IPAddresses = []net.IP{net.ParseIP(address)} }
}
func permitDNS(names ...string) option  { return func(c *cert) { c.PermittedDNSDomains = names } }
func excludeDNS(names ...string) option { return func(c *cert) { c.ExcludedDNSDomains = names } }
func rawSubject(der string) option {
	return func(c *cert) { c.RawSubject = must(hex.DecodeString(der)) }
}
func alg(a x509.SignatureAlgorithm) option { return func(c *cert) { c.SignatureAlgorithm = a } }

// extension adds the extension 2.5.29.id with a value in hex.
func extension(id int, critical bool, value string) option {
	return func(c *cert) {
		e := pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, id}, Critical: critical, Value: must(hex.DecodeString(value))}
		c.ExtraExtensions = append(c.ExtraExtensions, e)
	}
}

func network(cidr string) []*net.IPNet {
	_, n, _ := net.ParseCIDR(cidr)
	return []*net.IPNet{n}
}

type fields = []asn1.RawValue

func raw(der string) asn1.RawValue { return asn1.RawValue{FullBytes: must(hex.DecodeString(der))} }

func split(der []byte) (parts fields) {
	must(asn1.Unmarshal(der, &parts))
	return parts
}

// rewrite edits the fields of the signed part in ways that CreateCertificate does not offer, and signs again.
func rewrite(c, parent *cert, hash crypto.Hash, algorithm string, edit func(fields) fields) *cert {
	outer := split(c.der)
	tbs := split(outer[0].FullBytes)
	if algorithm != "" {
		outer[1], tbs[2] = raw(algorithm), raw(algorithm)
	}
	signed := must(asn1.Marshal(edit(tbs)))
	digest := hash.New()
	digest.Write(signed)
	signature := must(parent.key.Sign(rand.Reader, digest.Sum(nil), hash))
	bits := must(asn1.Marshal(asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}))
	c.der = must(asn1.Marshal(fields{{FullBytes: signed}, outer[1], {FullBytes: bits}}))
	return c
}

func edited(c, parent *cert, edit func(fields) fields) *cert {
	return rewrite(c, parent, crypto.SHA256, "", edit)
}
func unchanged(f fields) fields              { return f }
func version1(f fields) fields               { return f[1:7] }
func version1WithExtensions(f fields) fields { return f[1:] }

func withBytes(c *cert, der []byte) *cert { return &cert{c.Certificate, c.key, der} }

func damaged(c *cert) *cert {
	der := slices.Clone(c.der)
	der[len(der)-1] ^= 1
	return withBytes(c, der)
}

var ids = map[*cert]int{}

func list(all certs) string {
	var names []string
	for _, c := range all {
		if ids[c] == 0 {
			ids[c] = len(ids) + 1
			fmt.Printf("%d|%s\n", ids[c], base64.StdEncoding.EncodeToString(c.der))
		}
		names = append(names, fmt.Sprint(ids[c]))
	}
	return strings.Join(names, ",")
}

// verify does what crypto/tls does with a peer's certificates.
func verify(host string, roots, presented certs) error {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: now, DNSName: host}
	if host == "" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	for _, c := range roots {
		options.Roots.AddCert(must(x509.ParseCertificate(c.der)))
	}
	for i, c := range presented {
		parsed, err := x509.ParseCertificate(c.der)
		if err != nil {
			return err
		}
		if i > 0 {
			options.Intermediates.AddCert(parsed)
		}
	}
	_, err := must(x509.ParseCertificate(presented[0].der)).Verify(options)
	return err
}

// record prints a case: a server's chain if there is a host, else a client's.
func record(name, expected, host string, roots, presented certs) {
	purpose, verdict := "client", "ok"
	if host != "" {
		purpose = "server"
	}
	if err := verify(host, roots, presented); err != nil {
		verdict = err.Error()
	}
	fmt.Println(strings.Join([]string{name, purpose, host, list(roots), list(presented), expected, verdict}, "|"))
}

func check(name, expected string, root *cert, presented ...*cert) {
	record(name, expected, "", certs{root}, presented)
}

var root = issue(nil, ca)

func leaf(name, expected string, options ...option) {
	check(name, expected, root, issue(root, options...))
}

// below checks a leaf that an intermediate of the shared root signed.
func below(name, expected string, intermediate *cert, options ...option) {
	check(name, expected, root, issue(intermediate, options...), intermediate)
}

// under checks a leaf that a trusted certificate signed.
func under(name, expected string, trusted *cert, options ...option) {
	check(name, expected, trusted, issue(trusted, options...))
}

func main() {
	fmt.Println("# Written by chains.go with", runtime.Version())
	algorithms()
	encodings()
	validity()
	issuers()
	purposes()
	hosts()
	nameConstraints()
	policies()
	search()
}

func algorithms() {
	signed := func(name string, authority *cert, a x509.SignatureAlgorithm) {
		c := issue(authority, alg(a))
		check(fmt.Sprint(name, " CA with ", a), "ok", authority, c)
		check(fmt.Sprint(name, " CA with ", a, ", damaged"), "BadSignature", authority, damaged(c))
	}
	for _, curve := range []elliptic.Curve{elliptic.P256(), elliptic.P384(), elliptic.P521()} {
		authority := issue(nil, ca, key(ec(curve)))
		for _, a := range []x509.SignatureAlgorithm{x509.ECDSAWithSHA256, x509.ECDSAWithSHA384, x509.ECDSAWithSHA512} {
			signed(curve.Params().Name, authority, a)
		}
		leaf(curve.Params().Name+" leaf", "ok", key(ec(curve)))
	}
	rsaRoot := issue(nil, ca, key(must(rsa.GenerateKey(rand.Reader, 2048))))
	for _, a := range []x509.SignatureAlgorithm{x509.SHA256WithRSA, x509.SHA384WithRSA, x509.SHA512WithRSA,
		x509.SHA256WithRSAPSS, x509.SHA384WithRSAPSS, x509.SHA512WithRSAPSS} {
		signed("RSA", rsaRoot, a)
	}
	_, edwards, _ := ed25519.GenerateKey(rand.Reader)
	signed("Ed25519", issue(nil, ca, key(edwards)), x509.PureEd25519)
	under("CA with a P-224 key", "BadSignature", issue(nil, ca, key(ec(elliptic.P224()))))
	under("CA with an RSA key of 1024 bits", "BadSignature", issue(nil, ca, key(must(rsa.GenerateKey(rand.Reader, 1024)))))

	const ecdsaSHA1, rsaSHA1, rsaMD5 = "300906072a8648ce3d0401", "300d06092a864886f70d0101050500", "300d06092a864886f70d0101040500"
	check("ECDSA with SHA-1", "SignatureAlgorithm", root, rewrite(issue(root), root, crypto.SHA1, ecdsaSHA1, unchanged))
	check("RSA with SHA-1", "SignatureAlgorithm", rsaRoot, rewrite(issue(rsaRoot), rsaRoot, crypto.SHA1, rsaSHA1, unchanged))
	check("RSA with MD5", "SignatureAlgorithm", rsaRoot, rewrite(issue(rsaRoot), rsaRoot, crypto.MD5, rsaMD5, unchanged))
	below("intermediate signed with SHA-1", "SignatureAlgorithm", rewrite(issue(root, ca), root, crypto.SHA1, ecdsaSHA1, unchanged))
	old := issue(nil, ca)
	under("root self-signed with SHA-1", "ok", rewrite(old, old, crypto.SHA1, ecdsaSHA1, unchanged))
	check("RSA identifier without parameters", "ok", rsaRoot,
		rewrite(issue(rsaRoot), rsaRoot, crypto.SHA256, "300b06092a864886f70d01010b", unchanged))
	check("RSA identifier on an ECDSA signature", "BadSignature", root,
		rewrite(issue(root), root, crypto.SHA256, "300d06092a864886f70d01010b0500", unchanged))
}

func encodings() {
	check("version 1 leaf", "ok", root, edited(issue(root), root, version1))
	check("version 1 leaf, damaged", "BadSignature", root, damaged(edited(issue(root), root, version1)))
	check("version 1 leaf, expired", "Expired", root, edited(issue(root, expired), root, version1))
	check("version 2 leaf", "ok", root, edited(issue(root), root, func(f fields) fields { f[0] = raw("a003020101"); return f[:7] }))
	check("version 4 leaf", "Malformed", root, edited(issue(root), root, func(f fields) fields { f[0] = raw("a003020103"); return f }))
	check("negative serial number", "ok", root, edited(issue(root), root, func(f fields) fields { f[1] = raw("020180"); return f }))
	check("inner and outer algorithms differ", "Malformed", root,
		edited(issue(root), root, func(f fields) fields { f[2] = raw("300a06082a8648ce3d040303"); return f }))
	c := issue(root)
	check("trailing data", "Malformed", root, withBytes(c, append(slices.Clone(c.der), 0)))
	check("junk after the leaf", "Malformed", root, c, withBytes(c, []byte("junk")))
	leaf("two common names", "ok", rawSubject("301f310e300c06035504030c056669727374310d300b06035504030c046c617374"))
	leaf("T61String subject", "ok", rawSubject("3011310f300d060355040314066afc7267656e"))
	leaf("BMPString subject", "ok", rawSubject("30173115301306035504031e0c006a00fc007200670065006e"))
	leaf("common name that is no string", "Malformed", rawSubject("300c310a30080603550403020101"))
	leaf("unknown extension", "ok", extension(99, false, "0500"))
	leaf("unknown critical extension", "CriticalExtension", extension(99, true, "0500"))
	below("unknown critical extension in an intermediate", "CriticalExtension", issue(root, ca, extension(99, true, "0500")))
	under("unknown critical extension in the root", "CriticalExtension", issue(nil, ca, extension(99, true, "0500")))
	leaf("critical issuer alternative name", "CriticalExtension", extension(18, true, "3003820161"))
	leaf("critical alternative name", "ok", extension(17, true, "3003820161"))
	leaf("critical alternative name of another form", "CriticalExtension", extension(17, true, "300488022a03"))
	leaf("duplicate extension", "Malformed", extension(19, true, "3000"), extension(19, true, "30030101ff"))
	for _, id := range []int{15, 17, 19, 30, 32, 33, 36, 37, 54} {
		leaf(fmt.Sprint("malformed extension 2.5.29.", id), "Malformed", extension(id, false, "0500"))
	}
	leaf("IP address of three bytes", "Malformed", extension(17, false, "30058703010203"))
	leaf("DNS name outside ASCII", "Malformed", extension(17, false, "30048202c3bc"))
	leaf("DNS name outside UTF-8", "Malformed", extension(17, false, "30038201ff"))
}

func validity() {
	leaf("valid for this second only", "ok", func(c *cert) { c.NotBefore, c.NotAfter = now, now })
	leaf("valid until 9999", "ok", func(c *cert) { c.NotAfter = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) })
	for i, change := range []option{expired, notYetValid} {
		expected := []string{"Expired", "NotYetValid"}[i]
		leaf(expected+" leaf", expected, change)
		below(expected+" intermediate", expected, issue(root, ca, change))
		under(expected+" root", expected, issue(nil, ca, change))
		pinned := issue(nil, change)
		check(expected+" trusted leaf", expected, pinned, pinned)
	}
}

func issuers() {
	leaf("leaf with CA:TRUE", "ok", ca)
	leaf("leaf with key encipherment only", "ok", usage(x509.KeyUsageKeyEncipherment))
	check("the trusted CA as leaf", "ok", root, root)
	pinned, signed := issue(nil), issue(root)
	check("trusted self-signed leaf", "ok", pinned, pinned)
	check("trusted leaf whose issuer is unknown", "ok", signed, signed)
	check("another certificate with a trusted leaf's name and key", "UnknownAuthority", pinned, issue(nil, twinOf(pinned)))
	check("untrusted self-signed CA", "UnknownAuthority", root, issue(nil, ca))
	other, impostor := issue(nil, ca), issue(nil, ca, named(root.Subject.CommonName))
	check("untrusted root presented with the leaf", "UnknownAuthority", root, issue(other), other)
	check("CA with the root's name", "BadSignature", root, issue(impostor), impostor)
	check("the root presented after a foreign leaf", "UnknownAuthority", root, issue(other), root)
	check("the root's key under another name", "UnknownAuthority", root, issue(issue(nil, ca, key(root.key))))

	below("through an intermediate", "ok", issue(root, ca))
	check("missing intermediate", "UnknownAuthority", root, issue(issue(root, ca)))
	below("damaged intermediate", "BadSignature", damaged(issue(root, ca)))
	under("trusted intermediate", "ok", issue(root, ca))
	below("intermediate without basic constraints", "NotAuthority", issue(root))
	below("intermediate with CA:FALSE", "NotAuthority", issue(root, notCA, usage(x509.KeyUsageCertSign)))
	below("version 1 intermediate", "NotAuthority", edited(issue(root), root, version1))
	below("version 1 intermediate with CA:TRUE", "NotAuthority", edited(issue(root, ca), root, version1WithExtensions))
	below("intermediate with certSign", "ok", issue(root, ca, usage(x509.KeyUsageCertSign)))
	below("intermediate without certSign", "NotAuthority", issue(root, ca, usage(x509.KeyUsageDigitalSignature)))
	under("root without basic constraints", "NotAuthority", issue(nil))
	under("root with CA:FALSE", "NotAuthority", issue(nil, notCA))
	under("root without certSign", "NotAuthority", issue(nil, ca, usage(x509.KeyUsageCRLSign)))
	legacy := issue(nil)
	under("version 1 root", "ok", edited(legacy, legacy, version1))

	for limit, expected := range []string{"PathLength", "ok"} {
		limited := issue(nil, ca, pathLen(limit))
		middle := issue(limited, ca)
		under(fmt.Sprint("root with path length ", limit, ", CA as leaf"), "ok", limited, ca)
		check(fmt.Sprint("root with path length ", limit, ", one intermediate"), expected, limited, issue(middle), middle)
		upper := issue(root, ca, pathLen(limit))
		lower := issue(upper, ca)
		check(fmt.Sprint("intermediate with path length ", limit), expected, root, issue(lower), lower, upper)
	}
}

func purposes() {
	client, server := x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth
	leaf("client usage", "ok", eku(client))
	leaf("any usage", "ok", eku(x509.ExtKeyUsageAny))
	leaf("empty usage", "ok", extension(37, false, "3000"))
	leaf("server usage as client", "Usage", eku(server))
	leaf("unknown usage", "Usage", extension(37, false, "300406022a03"))
	record("server usage", "ok", "a.test", certs{root}, certs{issue(root, dns("a.test"), eku(server))})
	record("client usage as server", "Usage", "a.test", certs{root}, certs{issue(root, dns("a.test"), eku(client))})
	below("intermediate for both usages", "ok", issue(root, ca, eku(client, server)), eku(client))
	servers := issue(root, ca, eku(server))
	below("intermediate for servers, client usage", "Usage", servers, eku(client))
	below("intermediate for servers, any usage", "Usage", servers, eku(x509.ExtKeyUsageAny))
	under("root for servers", "Usage", issue(nil, ca, eku(server)))
	pinned := issue(nil, eku(server))
	check("trusted leaf for servers", "Usage", pinned, pinned)
}

func hosts() {
	try := func(name string, c *cert, valid, invalid string) {
		for i, hosts := range []string{valid, invalid} {
			for _, host := range strings.Fields(hosts) {
				record(name+" for "+host, []string{"ok", "Host"}[i], host, certs{root}, certs{c})
			}
		}
	}
	try("name", issue(root, dns("x.test", "A_b.test")), "a_B.test x.test x.test.", "test y.x.test xx.test x.tes")
	try("absolute name", issue(root, dns("x.test.")), "", "x.test x.test.")
	try("wildcard", issue(root, dns("*.etcd.test")), "a.etcd.test A.ETCD.test.", "etcd.test a.b.etcd.test a.xetcd.test")
	try("top-level wildcard", issue(root, dns("*.svc")), "a.svc", "svc")
	try("invalid wildcards", issue(root, dns("*", "a*.test", "a.*.test", "*.")), "", "a a. ab.test a.b.test")
	try("IPv4", issue(root, ip("10.0.0.1")), "10.0.0.1 ::ffff:10.0.0.1", "10.0.0.2 ::1")
	try("IPv6", issue(root, ip("::1")), "::1", "::2 0.0.0.1")
	try("address as DNS name", issue(root, dns("10.0.0.1")), "", "10.0.0.1")
	try("common name", issue(root, named("x.test")), "", "x.test")
	try("name with NUL", issue(root, dns("x.test\x00.other.test")), "", "x.test")
	try("version 1 with names", edited(issue(root, dns("x.test")), root, version1WithExtensions), "", "x.test")
}

func nameConstraints() {
	try := func(name string, constraint option, form func(string) option, allowed, rejected string) {
		intermediate := issue(root, ca, constraint)
		for i, names := range []string{allowed, rejected} {
			for _, each := range strings.Fields(names) {
				below(name+": "+each, []string{"ok", "NameConstraint"}[i], intermediate, form(each))
			}
		}
	}
	one := func(name string) option { return dns(name) }
	try("permit a.test", permitDNS("a.test"), one, "a.test x.A.test *.a.test", "xa.test test *.test x..a.test")
	try("permit .a.test", permitDNS(".a.test"), one, "x.a.test", "a.test .a.test")
	try("exclude b.a.test", excludeDNS("b.a.test"), one, "a.test *.c.a.test", "B.a.test x.b.a.test *.a.test b.a.test.")
	try("exclude all names", excludeDNS(""), one, "", "a.test")
	try("permit and exclude", func(c *cert) { permitDNS("a.test")(c); excludeDNS("b.a.test")(c) }, one, "c.a.test", "b.a.test")
	try("permit a.test, address", permitDNS("a.test"), ip, "10.0.0.1", "")
	try("permit a.test, common name", permitDNS("a.test"), named, "b.test", "")
	try("permit 10/9", func(c *cert) { c.PermittedIPRanges = network("10.0.0.0/9") }, ip, "10.127.0.1", "10.128.0.1 a00::1")
	try("permit fd00::/8", func(c *cert) { c.PermittedIPRanges = network("fd00::/8") }, ip, "fd12::1", "fe00::1 253.0.0.1")
	exclude := func(c *cert) { c.ExcludedIPRanges = network("10.0.0.0/8") }
	try("exclude 10/8", exclude, ip, "11.0.0.1", "10.0.0.1")
	below("IPv4-mapped address in an excluded IPv4 range", "NameConstraint", issue(root, ca, exclude),
		extension(17, false, "3012871000000000000000000000ffff0a000001"))
	mail := func(c *cert) { c.PermittedEmailAddresses = []string{"a.test", "joe@b.test"} }
	try("permit mail", mail, email, "x@a.test x@y.a.test joe@B.test", "Joe@b.test x@b.test a.test")
	below("quoted email address under constraints", "NameConstraint", issue(root, ca, mail), email(`"joe"@b.test`))
	try("permit URIs", func(c *cert) { c.PermittedURIDomains = []string{"a.test"} }, uri,
		"spiffe://a.test/x https://u@x.a.test:1?q", "spiffe://b.test/a.test https://a.test@b.test urn:a.test https://10.0.0.1")
	try("exclude URIs", func(c *cert) { c.ExcludedURIDomains = []string{"a.test"} }, uri, "x://b.test", "x://A.test:1 x://[::1]")

	limited := issue(nil, ca, permitDNS("a.test"), dns("own.test"))
	under("constrained root", "ok", limited, dns("a.test"))
	under("constrained root, second name outside", "NameConstraint", limited, dns("a.test", "b.test"))
	wider, misnamed := issue(limited, ca, permitDNS("b.test")), issue(limited, ca, dns("b.test"))
	check("intermediate widens the constraints", "NameConstraint", limited, issue(wider, dns("b.test")), wider)
	check("intermediate's name outside the constraints", "NameConstraint", limited, issue(misnamed, dns("a.test")), misnamed)
	const directoryName = "3008a0063004a4023000"
	below("constraint of another form", "ok", issue(root, ca, extension(30, false, directoryName)))
	below("critical constraint of another form", "CriticalExtension", issue(root, ca, extension(30, true, directoryName)))
	for _, each := range [][2]string{
		{"no constraint", "3000"},
		{"malformed excluded list", "300ba0053003820161a1020500"},
		{"lists in the wrong order", "300ea1053003820162a0053003820161"},
		{"mask with a hole", "300ea00c300a87080a000000ff00ff00"},
		{"domain with an empty label", "300aa00830068204612e2e62"},
	} {
		below("name constraints: "+each[0], "Malformed", issue(root, ca, extension(30, true, each[1])))
	}
	many := slices.Repeat([]string{"a"}, 501)
	below("too many name comparisons", "TooComplex", issue(root, ca, permitDNS(many...)), dns(many...))
}

func policies() {
	one, two := extension(32, true, "3006300406022a01"), extension(32, false, "3006300406022a02")
	anyPolicy := extension(32, false, "300830060604551d2000")
	require := func(skip int) option { return extension(36, true, fmt.Sprintf("30038001%02x", skip)) }
	oneToTwo := extension(33, true, "300a300806022a0106022a02")
	below("different policies, none required", "ok", issue(root, ca, one), two)
	strict := issue(root, ca, one, require(0))
	below("required policy", "ok", strict, one)
	below("required policy, any asserted", "ok", strict, anyPolicy)
	below("required policy, another asserted", "Policy", strict, two)
	below("required policy, none asserted", "Policy", strict)
	below("required policy under any", "ok", issue(root, ca, anyPolicy, require(0)), two)
	below("required policy, any inhibited", "Policy", issue(root, ca, one, require(0), extension(54, true, "020100")), anyPolicy)
	below("policy required after one certificate", "Policy", issue(root, ca, require(1)))
	below("policy required after two certificates", "ok", issue(root, ca, require(2)))
	leaf("leaf requires a policy", "Policy", require(0))
	under("root requires a policy", "ok", issue(nil, ca, require(0)))
	mapping := issue(root, ca, one, require(0), oneToTwo)
	below("mapped policy", "ok", mapping, two)
	below("mapped policy, the original asserted", "Policy", mapping, one)
	upper := issue(root, ca, one, extension(36, true, "3006800100810100"))
	lower := issue(upper, ca, one, oneToTwo)
	check("mapping inhibited", "Policy", root, issue(lower, two), lower, upper)
}

func search() {
	upper := issue(root, ca)
	lower := issue(upper, ca)
	c := issue(lower)
	check("intermediates in any order, with extras", "ok", root, c, root, upper, issue(nil), lower, lower)
	check("expired twin before the valid intermediate", "ok", root, c, issue(upper, ca, twinOf(lower), expired), lower, upper)
	check("twin signed by an unknown CA first", "ok", root, c, issue(issue(nil, ca), ca, twinOf(lower)), lower, upper)
	check("constrained twin first", "ok", root, issue(upper, dns("a.test")), issue(root, ca, twinOf(upper), permitDNS("b.test")), upper)
	record("two roots with one name", "ok", "", certs{issue(nil, ca, named(root.Subject.CommonName)), root}, certs{issue(root)})
	record("renewed root after the expired one", "ok", "", certs{issue(nil, ca, twinOf(root), expired), root}, certs{issue(root)})
	a, b := issue(nil, ca), issue(nil, ca)
	check("CAs that sign each other", "UnknownAuthority", root, issue(a), issue(b, ca, twinOf(a)), issue(a, ca, twinOf(b)))

	deep := certs{issue(root, ca)}
	for range 8 {
		deep = slices.Insert(deep, 0, issue(deep[0], ca))
	}
	check("nine intermediates", "ok", root, deep...)
	// Each of these signs every other, so there are 10! paths.
	maze := certs{issue(a)}
	for i := range 10 {
		maze = append(maze, issue(a, ca, twinOf(a), dns(fmt.Sprint("n", i))))
	}
	check("too many paths", "TooComplex", root, maze...)
}
