"""Public tools against the served OpenAPI document. Only the full gate installs them."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from test_video import Tenant
from video_site import ENCODERS, ROOT, Site

TOOLS = ROOT / "target/tools/openapi/bin"
MODULES = ROOT / "target/tools/typescript/node_modules"

PROGRAM = """
import sys
from video import AuthenticatedClient, models
from video.api.projects import projects_comment
from video.api.uploads import uploads_result, uploads_show, uploads_start

client = AuthenticatedClient(sys.argv[1], token="acme", httpx_args={"trust_env": False})
comment = lambda text: projects_comment.sync("acme/é", client=client, body=models.ProjectsCommentBody(3, text))
assert [comment("a"), comment("b"), comment("").error] == [0, 1, "Empty"]
assert uploads_start.sync_detailed("acme/1", client=client, body=models.InputUpload("2.50")).status_code == 201
assert uploads_result.sync("acme/1", client=client) == "OverQuota"
assert uploads_show.sync("acme/1", client=client).view.minutes == "2.50"
assert uploads_show.sync("other/1", client=client).code == "forbidden"
"""

GO_PROGRAM = """
package main

import (
    "context"
    "fmt"
    "os"

    video "example.test/our/video"
)

func must[T any](value T, _ any, err error) T {
    if err != nil {
        panic(err)
    }
    return value
}

func main() {
    configuration := video.NewConfiguration()
    configuration.Servers[0].URL = os.Args[1]
    uploads := video.NewAPIClient(configuration).UploadsAPI
    ctx := context.WithValue(context.Background(), video.ContextAccessToken, "admin")
    run := must(uploads.UploadsShow(ctx).Key("fuzz/published").Execute())
    page := must(uploads.UploadsListByStart(ctx).Prefix([]string{"fuzz"}).Execute())
    verdict := must(uploads.UploadsResult(ctx).Key("fuzz/published").Execute())
    fmt.Println(verdict.VerdictPublished != nil)
    fmt.Println(run.Status, run.View.Stage, run.StartedMs > 1<<40, page.Items[0].Key)
}
"""


@pytest.fixture(scope="module")
def api(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path_factory.mktemp("openapi"), cookie_file, stack)
        site.start_nodes()
        site.start(ENCODERS[0])
        site.start("fetcher")
        tenant = Tenant(site, "fuzz")
        tenant.upload("published")
        tenant.publish_all()
        tenant.upload("waiting")
        yield f"http://{site.http['ash']}/api"


def test_a_generated_client_works(api: str, tmp_path: Path) -> None:
    generate = f"generate --url {api}/openapi.json --meta none --output-path video --fail-on-warning".split()
    subprocess.run([TOOLS / "openapi-python-client", *generate], cwd=tmp_path, env={"PATH": TOOLS}, check=True)
    subprocess.run([TOOLS / "python", "-c", PROGRAM, api], cwd=tmp_path, check=True)


@pytest.mark.parametrize(("query", "setter"), [("", ""), ("&int64=number", '.Int64_("number")')])
def test_a_generated_go_client_compiles_and_reads_a_run(api: str, tmp_path: Path, query: str, setter: str) -> None:
    generate = f"generate -g go -i {api}/openapi.json?keys=query{query} -o src/example.test/our/video".split()
    # With this option the client needs only the standard library.
    generate += ["--additional-properties", "useOneOfDiscriminatorLookup=true"]
    subprocess.run([TOOLS / "openapi-generator-cli", *generate], cwd=tmp_path, check=True)
    (tmp_path / "main.go").write_text(GO_PROGRAM.replace(".Execute()", f"{setter}.Execute()"))
    # Without modules, Go downloads nothing.
    env = os.environ | {"GO111MODULE": "off", "GOPATH": str(tmp_path), "CGO_ENABLED": "0"}
    printed = subprocess.check_output(["go", "run", "main.go", api], cwd=tmp_path, env=env, text=True)
    assert printed == "true\ncompleted published true fuzz/published\n"


def test_the_guides_typescript_compiles_and_runs(api: str, tmp_path: Path) -> None:
    program = (ROOT / "docs/pages/http.md").read_text().split("```ts\n")[1].split("```")[0]
    program = program.replace('"http://localhost:8000/api"', f'"{api}", headers: {{ Authorization: "Bearer acme" }}')
    (tmp_path / "node_modules").symlink_to(MODULES)
    (tmp_path / "package.json").write_text('{"type": "module"}')
    generate = [f"{MODULES}/.bin/openapi-typescript", f"{api}/openapi.json?keys=query", "-o", "api.d.ts"]
    subprocess.run(generate, cwd=tmp_path, check=True)

    def errors(source: str) -> str:
        (tmp_path / "main.ts").write_text(source)
        words = [f"{MODULES}/.bin/tsc", "--strict", "--skipDefaultLibCheck", "--module", "nodenext", "main.ts"]
        return subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False).stdout

    # This service's method has one more argument than the guide's.
    assert "'second' is missing" in errors(program)
    assert errors(program.replace("{ text:", "{ second: 3, text:")) == ""
    run = ["node", "main.js"]
    assert subprocess.check_output(run, cwd=tmp_path, text=True) == "0\n"


@pytest.mark.parametrize(
    ("key", "query"),
    [(None, ""), ("fuzz/published", ""), ("fuzz/published", "?keys=query&int64=string"), ("fuzz/waiting", "")],
)
def test_schemathesis_finds_no_server_error_and_no_reply_beside_its_schema(
    api: str, tmp_path: Path, key: str | None, query: str
) -> None:
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    words = f"run {api}/openapi.json{query} --url {api} --checks {checks} --seed 1 --max-examples 50".split()
    # It waits for the end of each response, and a log has none.
    words += ["--exclude-operation-id", "projects_follow_comments", "--header", "Authorization: Bearer admin"]
    if key is not None:
        parameters = f'[parameters]\nkey = "{key}"\nint64 = "string"\nwait = 0\n'
        (tmp_path / "schemathesis.toml").write_text(parameters)
        words += ["--include-path-regex", "workflows", "--exclude-operation-id", "uploads_progress"]
    subprocess.run([TOOLS / "schemathesis", *words], cwd=tmp_path, env={}, check=True)
