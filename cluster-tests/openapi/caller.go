// Command caller makes one call with the generated Go client. It takes the node's URL as its argument, reads a request
// from stdin, and prints the reply.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"reflect"
	"strings"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

type request struct {
	Token     string
	Operation string
	Arguments []json.RawMessage
	Query     map[string]json.RawMessage
	// WritePrefix selects the writes instead of an operation.
	WritePrefix string
}

func main() {
	var req request
	check(json.NewDecoder(os.Stdin).Decode(&req))
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Args[1]}}
	client := api.NewAPIClient(config)
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, req.Token)
	if req.WritePrefix != "" {
		write(ctx, client, req.WritePrefix)
	} else {
		read(ctx, client, req)
	}
}

func read(ctx context.Context, client *api.APIClient, req request) {
	operation := findOperation(client, req.Operation)
	arguments := []reflect.Value{reflect.ValueOf(ctx)}
	for i, argument := range req.Arguments {
		arguments = append(arguments, decode(argument, operation.Type().In(i+1)))
	}
	builder := operation.Call(arguments)[0]
	for name, value := range req.Query {
		setter := builder.MethodByName(exportedName(name))
		builder = setter.Call([]reflect.Value{decode(value, setter.Type().In(0))})[0]
	}
	results := builder.MethodByName("Execute").Call(nil)
	decoded := results[0].Interface()
	if err, failed := results[2].Interface().(error); failed {
		var apiError *api.GenericOpenAPIError
		if !errors.As(err, &apiError) || apiError.Model() == nil {
			log.Fatal(err)
		}
		decoded = apiError.Model()
	}
	if file, isFile := decoded.(*os.File); isFile {
		content, err := io.ReadAll(file)
		check(err)
		check(os.Remove(file.Name()))
		decoded = content
	}
	response := results[1].Interface().(*http.Response)
	body, err := io.ReadAll(response.Body)
	check(err)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"status": response.StatusCode, "body": body, "decoded": decoded}))
}

func write(ctx context.Context, client *api.APIClient, prefix string) {
	single := api.PublishRequest{Topic: prefix + "/single", Qos: api.PtrInt32(1), Retain: api.PtrBool(true)}
	single.SetPayload("x")
	var batch []api.BatchMessage
	for _, name := range []string{"/batch", "/removed"} {
		message := api.BatchMessage{Topic: prefix + name, Qos: api.PtrInt32(1), Retain: api.PtrBool(true)}
		message.SetPayload("x")
		batch = append(batch, message)
	}
	for _, body := range []api.PublishBody{{PublishRequest: &single}, {ArrayOfBatchMessage: &batch}} {
		_, _, err := client.MessagesAPI.Publish(ctx).PublishBody(body).Execute()
		check(err)
	}
	_, _, err := client.MessagesAPI.RemoveRetained(ctx, prefix+"/removed").Execute()
	check(err)
}

// findOperation searches the client's services, of which there is one per tag.
func findOperation(client *api.APIClient, id string) reflect.Value {
	services := reflect.ValueOf(client).Elem()
	for i := range services.NumField() {
		service := services.Field(i)
		if !service.CanInterface() {
			continue
		}
		if method := service.MethodByName(exportedName(id)); method.IsValid() {
			return method
		}
	}
	panic("the client has no operation " + id)
}

func exportedName(name string) string {
	words := strings.Split(name, "_")
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, "")
}

func decode(value json.RawMessage, target reflect.Type) reflect.Value {
	pointer := reflect.New(target)
	check(json.Unmarshal(value, pointer.Interface()))
	return pointer.Elem()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
