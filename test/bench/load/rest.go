package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// restStore is a client of one node's REST API that keeps one connection open.
type restStore struct {
	http  *http.Client
	base  string
	token string
	buf   bytes.Buffer
}

func openREST(node, org, token string) *restStore {
	return &restStore{
		http: &http.Client{
			Timeout:   time.Minute,
			Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 1},
		},
		base:  "http://" + node + "/api/organizations/" + org + "/settings/",
		token: token,
	}
}

// setting is the part of the API's Setting that is used here.
type setting struct {
	Key     string `json:"key"`
	Value   string `json:"value"`
	Version int64  `json:"version,omitempty"`
}

func (s *restStore) do(ctx context.Context, method, url string, body io.Reader) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return 0, nil, err
	}

	req.Header.Set("X-ComodIT-AppKey", s.token)
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}

	resp, err := s.http.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()

	s.buf.Reset()
	if _, err := s.buf.ReadFrom(resp.Body); err != nil {
		return 0, nil, err
	}

	return resp.StatusCode, s.buf.Bytes(), nil
}

func (s *restStore) create(ctx context.Context, key, value string) (int64, error) {
	return s.write(ctx, http.MethodPost, s.base, http.StatusCreated, setting{Key: key, Value: value})
}

func (s *restStore) put(ctx context.Context, key, value string) (int64, error) {
	return s.write(ctx, http.MethodPut, s.base+key, http.StatusOK, setting{Key: key, Value: value})
}

func (s *restStore) write(ctx context.Context, method, url string, want int, set setting) (int64, error) {
	// Keys and values are letters, digits, spaces and hyphens, so they need no JSON encoding.
	doc := `{"key":"` + set.Key + `","value":"` + set.Value + `"}`
	status, b, err := s.do(ctx, method, url, strings.NewReader(doc))
	if err != nil {
		return 0, err
	}

	if status != want {
		return 0, fmt.Errorf("status %d: %s", status, strings.TrimSpace(string(b)))
	}

	if !bytes.Contains(b, []byte(`"key":"`+set.Key+`"`)) || !bytes.Contains(b, []byte(`"value":"`+set.Value+`"`)) {
		return 0, fmt.Errorf("the response to a put of %s is another setting: %.80s", set.Key, b)
	}

	return versionIn(b)
}

// versionIn returns the version of a setting in JSON.
func versionIn(setting []byte) (int64, error) {
	_, digits, _ := bytes.Cut(setting, []byte(`"version":`))
	if end := bytes.IndexAny(digits, ",}"); end >= 0 {
		digits = digits[:end]
	}

	return strconv.ParseInt(string(digits), 10, 64)
}

func (s *restStore) get(ctx context.Context, key string) (string, error) {
	status, b, err := s.do(ctx, http.MethodGet, s.base+key, nil)
	if err != nil {
		return "", err
	}

	got, err := read(status, b)
	if err != nil {
		return "", err
	}

	if got.Key != key {
		return "", fmt.Errorf("the response to a get of %s is another setting: %.80s", key, b)
	}

	return got.Value, nil
}

func read(status int, b []byte) (s setting, err error) {
	if status != http.StatusOK {
		return s, fmt.Errorf("status %d: %s", status, strings.TrimSpace(string(b)))
	}

	if err := json.Unmarshal(b, &s); err != nil {
		return s, fmt.Errorf("decode the response: %w", err)
	}

	return s, nil
}

func (s *restStore) close() error {
	s.http.CloseIdleConnections()
	return nil
}
