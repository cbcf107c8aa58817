%% gen_server, measured as the other contenders are: asked on standard input, one figure a line.
-module(actors).
-behaviour(gen_server).
-export([main/0, init/1, handle_call/3, handle_cast/2]).

%% As long as the text that our servers get.
-define(BODY, <<"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx">>).

init([]) -> {ok, 0}.

handle_call(total, _From, Count) -> {reply, Count, Count};
handle_call({echo, Body}, _From, Count) -> {reply, Body, Count}.

handle_cast({add, Number}, Count) -> {noreply, Count + Number};
handle_cast({say, _Body}, Count) -> {noreply, Count + 1}.

main() ->
    case io:get_line("") of
        "one_caller\n" -> answer(one_caller());
        "many_callers\n" -> answer(many_callers());
        "casts\n" -> answer(casts());
        "lives\n" -> answer(lives());
        "remote_caller\n" -> answer(remotely(fun remote_caller/1));
        "remote_callers\n" -> answer(remotely(fun remote_callers/1));
        "remote_casts\n" -> answer(remotely(fun remote_casts/1));
        _ -> halt()
    end,
    main().

answer(Figure) -> io:format("~.6f~n", [Figure]).

one_caller() ->
    {ok, Server} = gen_server:start(?MODULE, [], []),
    Batches = [nanoseconds(fun() -> calls(Server, 1000) end) / 1000 || _ <- lists:seq(1, 200)],
    gen_server:stop(Server),
    lists:nth(101, lists:sort(Batches)).

many_callers() ->
    {ok, Server} = gen_server:start(?MODULE, [], []),
    Took = nanoseconds(fun() ->
        Callers = [spawn_monitor(fun() -> calls(Server, 10000) end) || _ <- lists:seq(1, 64)],
        [receive {'DOWN', Monitor, process, _, normal} -> ok end || {_, Monitor} <- Callers]
    end),
    gen_server:stop(Server),
    64 * 10000 / Took * 1000.

casts() ->
    {ok, Server} = gen_server:start(?MODULE, [], []),
    Took = nanoseconds(fun() ->
        send(Server, 1000000),
        1000000 = gen_server:call(Server, total, infinity)
    end),
    gen_server:stop(Server),
    1000000 / Took * 1000.

lives() ->
    Took = nanoseconds(fun() ->
        Servers = [element(2, gen_server:start(?MODULE, [], [])) || _ <- lists:seq(1, 100000)],
        [gen_server:stop(Server) || Server <- Servers]
    end),
    Took / 1.0e9.

%% Gives a load a server in a second emulator, which has as many schedulers as this one.
remotely(Load) ->
    Schedulers = integer_to_list(erlang:system_info(schedulers_online)),
    Arguments = ["+S", Schedulers, "-pa", filename:dirname(code:which(?MODULE)), "-kernel", "inet_dist_use_interface", "{127,0,0,1}"],
    {ok, Peer, Node} = peer:start_link(#{name => peer:random_name(), host => "127.0.0.1", args => Arguments}),
    {ok, Server} = erpc:call(Node, gen_server, start, [?MODULE, [], []]),
    echoes(Server, 1000),
    Figure = Load(Server),
    peer:stop(Peer),
    Figure.

remote_caller(Server) ->
    Batches = [nanoseconds(fun() -> echoes(Server, 20) end) / 20000 || _ <- lists:seq(1, 250)],
    lists:nth(126, lists:sort(Batches)).

remote_callers(Server) ->
    Took = nanoseconds(fun() ->
        Callers = [spawn_monitor(fun() -> echoes(Server, 3000) end) || _ <- lists:seq(1, 64)],
        [receive {'DOWN', Monitor, process, _, normal} -> ok end || {_, Monitor} <- Callers]
    end),
    64 * 3000 / Took * 1.0e6.

remote_casts(Server) ->
    Took = nanoseconds(fun() ->
        say(Server, 1000000),
        1000000 = gen_server:call(Server, total, infinity)
    end),
    1000000 / Took * 1000.

echoes(_, 0) -> ok;
echoes(Server, Left) ->
    gen_server:call(Server, {echo, ?BODY}),
    echoes(Server, Left - 1).

say(_, 0) -> ok;
say(Server, Left) ->
    gen_server:cast(Server, {say, ?BODY}),
    say(Server, Left - 1).

calls(_, 0) -> ok;
calls(Server, Left) ->
    gen_server:call(Server, total),
    calls(Server, Left - 1).

send(_, 0) -> ok;
send(Server, Left) ->
    gen_server:cast(Server, {add, 1}),
    send(Server, Left - 1).

nanoseconds(Work) ->
    Began = erlang:monotonic_time(nanosecond),
    Work(),
    erlang:monotonic_time(nanosecond) - Began.
