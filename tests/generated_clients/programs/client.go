// Runs a scenario of test_generated_clients.py with the client of `openapi-generator -g go`.
//
// Usage: client URL SCENARIO DOUBLE…
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"strconv"

	"weir"
)

type report map[string]any

var ctx = context.WithValue(context.Background(), weir.ContextAccessToken, os.Getenv("WEIR_KEY"))

func main() {
	configuration := weir.NewConfiguration()
	configuration.Servers = weir.ServerConfigurations{{URL: os.Args[1]}}
	client := weir.NewAPIClient(configuration)

	var doubles []float64
	for _, text := range os.Args[3:] {
		double, err := strconv.ParseFloat(text, 64)
		check(err)
		doubles = append(doubles, double)
	}

	var result report
	switch os.Args[2] {
	case "system":
		result = system(client, doubles[0], doubles[1], doubles[2], doubles[3], doubles[4])
	case "network":
		result = network(client, doubles[0], doubles[1])
	case "options":
		result = splitOptions(client, doubles[0])
	case "solve":
		result = solve(client, doubles)
	case "errors":
		result = problems(client)
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

func system(client *weir.APIClient, diagonal, initial, second, third, tolerance float64) report {
	values := []float64{1, diagonal, 1}
	arrays := weir.NewMatrixArrays(weir.MatrixObjectDataAnyOf{ArrayOfFloat64: &values})
	arrays.SetRowPointers([]int64{0, 1, 2, 3})
	arrays.SetColIndices([]int64{0, 1, 2})
	matrix := weir.NewMatrixObject(weir.MatrixObjectData{MatrixArrays: arrays})
	matrix.SetRows(3)
	matrix.SetCols(3)

	options := directMethod()
	options.SetTolerance(tolerance)
	request := weir.NewSolveRequest([]float64{initial, initial, initial})
	request.SetMatrix(weir.Matrix{MatrixObject: matrix})
	request.SetOptions(options)
	opening := client.SolvingAPI.CreateSession(ctx).SolveRequest(*request)
	session := must(opening.Live(true).UpdateEvery("5").Execute()).SessionId

	single := update(client, session, weir.CostRequest{CostUpdate: setEntry(1, second)})
	updates := []weir.CostRequestAnyOfInner{{CostUpdate: setEntry(2, third)}}
	batch := update(client, session, weir.CostRequest{ArrayOfCostRequestAnyOfInner: &updates})

	solution := client.SessionsAPI.GetSolution(ctx, session)
	return report{
		"session": session,
		"versions": []int64{
			single.CostAcknowledgement.GetSystemVersion(),
			batch.CostAcknowledgements.Results[0].GetSystemVersion(),
		},
		"x":        hexadecimal(must(solution.Execute()).X...),
		"selected": hexadecimal(must(solution.Indices([]string{"2", "0"}).Execute()).X...),
		"b":        hexadecimal(must(client.SessionsAPI.GetSystem(ctx, session).Execute()).Vector...),
	}
}

func network(client *weir.APIClient, injection, weight float64) report {
	edges := weir.NewEdges([]*weir.Id{{String: weir.PtrString("top")}}, []*weir.Id{nil}, []float64{1})
	edges.SetName([]string{"wire"})
	request := weir.NewSolveRequest([]float64{injection})
	request.SetEdges(*edges)
	request.SetLabels([]string{"top"})
	session := must(client.SolvingAPI.CreateSession(ctx).SolveRequest(*request).Live(true).Execute()).SessionId

	edge := weir.NewEdgeUpdate(weir.EdgeId{Id: &weir.Id{String: weir.PtrString("wire")}})
	edge.SetWeight(weight)
	update(client, session, weir.CostRequest{CostUpdate: &weir.CostUpdate{EdgeUpdates: []weir.EdgeUpdate{*edge}}})

	solution := must(client.SessionsAPI.GetSolution(ctx, session).Indices([]string{"top"}).Execute())
	outputs := must(client.SessionsAPI.GetOutputs(ctx, session).Names([]string{"wire"}).Execute())
	return report{
		"session": session,
		"x":       hexadecimal(solution.X...),
		"flows":   hexadecimal(outputs.Outputs[0].GetValue()),
	}
}

func splitOptions(client *weir.APIClient, tolerance float64) report {
	request := identity(1, 2)
	request.SetOptions(directMethod())
	opening := client.SolvingAPI.CreateSession(ctx).SolveRequest(request)
	return report{"session": must(opening.Live(true).Tolerance(tolerance).Execute()).SessionId}
}

func solve(client *weir.APIClient, b []float64) report {
	solution := must(client.SolvingAPI.Solve(ctx).SolveRequest(identity(b...)).Execute())
	return report{"x": hexadecimal(solution.X...)}
}

func problems(client *weir.APIClient) report {
	_, _, unknown := client.SessionsAPI.GetSolution(ctx, "missing").Execute()
	_, _, invalid := client.SolvingAPI.CreateSession(ctx).SolveRequest(identity(1)).Execute()
	return report{"unknown": describe(unknown), "invalid": describe(invalid)}
}

func identity(b ...float64) weir.SolveRequest {
	request := weir.NewSolveRequest(b)
	request.SetMatrix(weir.Matrix{ArrayOfArrayOfFloat64: &[][]float64{{1, 0}, {0, 1}}})
	return *request
}

func directMethod() weir.Options {
	options := weir.NewOptions()
	options.SetMethod(weir.METHOD_NAME_DIRECT)
	return *options
}

func setEntry(index int64, value float64) *weir.CostUpdate {
	update := weir.NewCostUpdate()
	update.SetSetCosts(*weir.NewSparseVector([]weir.Id{{Int64: &index}}, []float64{value}))
	return update
}

func update(client *weir.APIClient, session string, request weir.CostRequest) *weir.CostResponse {
	return must(client.UpdatesAPI.UpdateCosts(ctx, session).CostRequest(request).Execute())
}

func describe(err error) report {
	var failure *weir.GenericOpenAPIError
	if !errors.As(err, &failure) {
		log.Fatalf("expected an error response, found %v", err)
	}
	problem := failure.Model().(weir.Problem)
	pointers := []string{}
	for _, entry := range problem.Errors {
		pointers = append(pointers, entry.Pointer)
	}
	return report{"status": problem.Status, "type": problem.Type, "pointers": pointers}
}

func hexadecimal(doubles ...float64) []string {
	var texts []string
	for _, double := range doubles {
		texts = append(texts, strconv.FormatFloat(double, 'x', -1, 64))
	}
	return texts
}

func must[T any](result T, _ *http.Response, err error) T {
	check(err)
	return result
}

func check(err error) {
	var failure *weir.GenericOpenAPIError
	if errors.As(err, &failure) {
		log.Fatalf("%v: %s", err, failure.Body())
	} else if err != nil {
		log.Fatal(err)
	}
}
