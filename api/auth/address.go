package auth

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Proxies are the networks of trusted proxies, whose X-Forwarded-For is used.
type Proxies []netip.Prefix

// ParseProxies parses networks and addresses. The error names the first wrong one.
func ParseProxies(texts []string) (Proxies, error) {
	var p Proxies
	for _, s := range texts {
		s = strings.TrimSpace(s)
		if s == "" {
			continue
		}

		prefix, err := netip.ParsePrefix(s)
		if addr, addrErr := netip.ParseAddr(s); err != nil && addrErr == nil {
			prefix, err = addr.Prefix(addr.BitLen())
		}

		if err != nil {
			return nil, fmt.Errorf("%q is not an IP address or a network like 10.0.0.0/8", s)
		}

		p = append(p, netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()).Masked())
	}

	return p, nil
}

// Trusts reports whether an address belongs to a trusted proxy.
func (p Proxies) Trusts(a netip.Addr) bool {
	return slices.ContainsFunc(p, func(n netip.Prefix) bool { return n.Contains(a) })
}

// Client returns the address of the client that sent r, or the zero value if it is invalid. Each proxy appends its own
// client's address to X-Forwarded-For, so the header is read from the end, and only as far as trusted proxies wrote it.
// The client could have forged anything before that.
func (p Proxies) Client(r *http.Request) netip.Addr {
	ap, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{}
	}

	client := clean(ap.Addr())
	if len(p) == 0 {
		return client
	}

	addresses := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for i := len(addresses) - 1; i >= 0 && p.Trusts(client); i-- {
		next, ok := parseHop(addresses[i])
		if !ok {
			break
		}

		client = next
	}

	return client
}

func parseHop(s string) (netip.Addr, bool) {
	s = strings.TrimSpace(s)
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return clean(a), true
	}

	if ap, err := netip.ParseAddrPort(s); err == nil {
		return clean(ap.Addr()), true
	}

	return netip.Addr{}, false
}

func clean(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }
