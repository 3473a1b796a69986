// Renders the chart's templates where there is no helm: those functions of Helm that the chart uses, on Go's own templates.
//
// In: a directory of templates; on standard input, as JSON, the values that templates see. Out: the manifests.
package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"text/template"
)

func number(value any) int {
	parsed, err := strconv.ParseFloat(fmt.Sprint(value), 64)
	must(err)
	return int(parsed)
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func inJson(value any) (string, error) {
	text, err := json.Marshal(value)
	return string(text), err
}

func main() {
	var seen map[string]any
	must(json.NewDecoder(os.Stdin).Decode(&seen))
	all := template.New("chart").Option("missingkey=error")
	all.Funcs(template.FuncMap{
		"add":       func(a, b any) int { return number(a) + number(b) },
		"int":       number,
		"mul":       func(a, b any) int { return number(a) * number(b) },
		"quote":     func(value any) string { return strconv.Quote(fmt.Sprint(value)) },
		"replace":   func(old, new, text string) string { return strings.ReplaceAll(text, old, new) },
		"sha256sum": func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) },
		"trunc":     func(length int, text string) string { return text[:length] },
		"upper":     strings.ToUpper,
		"default": func(other, value any) any {
			if value == nil || value == "" {
				return other
			}
			return value
		},
		"dict": func(pairs ...any) map[string]any {
			made := map[string]any{}
			for at := 0; at < len(pairs); at += 2 {
				made[pairs[at].(string)] = pairs[at+1]
			}
			return made
		},
		"include": func(name string, data any) (string, error) {
			var out bytes.Buffer
			err := all.ExecuteTemplate(&out, name, data)
			return out.String(), err
		},
		"fail":   func(text string) (string, error) { return "", fmt.Errorf("%s", text) },
		"kindIs": func(kind string, value any) bool { return reflect.ValueOf(value).Kind().String() == kind },
		"lookup": func(_, _, _, _ string) map[string]any { return nil }, // no cluster
		"merge": func(into map[string]any, others ...map[string]any) map[string]any {
			for _, other := range others {
				for key, value := range other {
					if _, there := into[key]; !there {
						into[key] = value
					}
				}
			}
			return into
		},
		"min": func(a, b any) int { return min(number(a), number(b)) },
		"nindent": func(spaces int, text string) string {
			start := "\n" + strings.Repeat(" ", spaces)
			return start + strings.ReplaceAll(text, "\n", start)
		},
		"ternary": func(yes, no any, which bool) any {
			if which {
				return yes
			}
			return no
		},
		"toJson": inJson,
		"toYaml": inJson, // JSON is YAML
		"until": func(count int) []int {
			numbers := make([]int, count)
			for at := range numbers {
				numbers[at] = at
			}
			return numbers
		},
	})
	files, err := filepath.Glob(filepath.Join(os.Args[1], "*"))
	must(err)
	_, err = all.ParseFiles(files...)
	must(err)
	for _, file := range files {
		if strings.HasSuffix(file, ".yaml") {
			fmt.Println("\n---")
			must(all.ExecuteTemplate(os.Stdout, filepath.Base(file), seen))
		}
	}
}
