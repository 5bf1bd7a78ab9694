package holdfast

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
)

// defaultPodDir is the mount path of a pod's Holdfast volume.
const defaultPodDir = "/var/run/secrets/holdfast.dev"

// podVolume is a pod's projected token, and the only endpoint that receives it by default.
type podVolume struct{ endpoint, tokenFile string }

// FromEnvironment returns a client with the settings of [ConfigFromEnvironment].
func FromEnvironment() (*Client, error) {
	config, err := ConfigFromEnvironment()
	if err != nil {
		return nil, err
	}
	return New(config)
}

// ConfigFromEnvironment reads the HOLDFAST_* variables. The pod directory, which is HOLDFAST_POD_DIR or
// /var/run/secrets/holdfast.dev, supplies the settings that they leave out. Its token is used if there is no
// other credential, and is sent only to the directory's own endpoint.
func ConfigFromEnvironment() (Config, error) {
	config := Config{
		Namespace:  os.Getenv("HOLDFAST_NAMESPACE"),
		Token:      firstEntry(os.Getenv("HOLDFAST_TOKEN")),
		TokenFile:  os.Getenv("HOLDFAST_TOKEN_FILE"),
		CAFile:     os.Getenv("HOLDFAST_CA_FILE"),
		CertFile:   os.Getenv("HOLDFAST_CERT_FILE"),
		KeyFile:    os.Getenv("HOLDFAST_KEY_FILE"),
		ServerName: os.Getenv("HOLDFAST_TLS_SERVER_NAME"),
	}
	if list := os.Getenv("HOLDFAST_ENDPOINT"); list != "" {
		for _, endpoint := range strings.Split(list, ",") {
			config.Endpoints = append(config.Endpoints, strings.TrimSpace(endpoint))
		}
	}
	if dir := os.Getenv("HOLDFAST_POD_DIR"); dir != "" || existing(defaultPodDir, "endpoint") != "" {
		if err := config.addPodDir(cmp.Or(dir, defaultPodDir)); err != nil {
			return Config{}, err
		}
	}
	if len(config.Endpoints) == 0 {
		return Config{}, invalid("no endpoint: set HOLDFAST_ENDPOINT, or mount the cluster's volume at %s", defaultPodDir)
	}
	return config, nil
}

func (c *Config) addPodDir(dir string) error {
	text, err := readEntry(filepath.Join(dir, "endpoint"))
	if err != nil {
		return invalid("pod directory: %w", err)
	}
	endpoint, err := parseEndpoint(text, true)
	if err != nil || !strings.HasPrefix(endpoint, "https://") {
		return invalid("%s: expected https://host:port", filepath.Join(dir, "endpoint"))
	}
	c.pod = podVolume{endpoint, existing(dir, "token")}
	c.CAFile = cmp.Or(c.CAFile, existing(dir, "ca.crt"))
	if len(c.Endpoints) == 0 {
		c.Endpoints = []string{endpoint}
	}
	if path := existing(dir, "namespace"); path != "" && c.Namespace == "" {
		if c.Namespace, err = readEntry(path); err != nil {
			return invalid("pod directory: %w", err)
		}
	}
	return nil
}

// existing returns the path of a file, or "" if it does not exist.
func existing(dir, name string) string {
	path := filepath.Join(dir, name)
	if _, err := os.Stat(path); os.IsNotExist(err) {
		return ""
	}
	return path
}
