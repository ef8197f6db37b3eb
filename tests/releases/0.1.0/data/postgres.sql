SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.relaybus_completed_deliveries (
    id bigint NOT NULL,
    handler smallint NOT NULL,
    attempts integer NOT NULL,
    available_at timestamp with time zone NOT NULL,
    completed_at timestamp with time zone NOT NULL,
    event_id bytea NOT NULL
);
CREATE TABLE public.relaybus_deliveries (
    id bigint NOT NULL,
    available_at timestamp with time zone NOT NULL,
    sequence bigint,
    key bigint,
    updated_at timestamp with time zone,
    claims integer DEFAULT 0 NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    lane smallint NOT NULL,
    handler smallint NOT NULL,
    dead boolean DEFAULT false NOT NULL,
    event_id bytea NOT NULL,
    last_error json
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE public.relaybus_event_completions (
    event_id bytea NOT NULL,
    completed_at timestamp with time zone NOT NULL
);
CREATE TABLE public.relaybus_events (
    id bytea NOT NULL,
    created_at timestamp with time zone NOT NULL,
    occurred_at timestamp with time zone,
    sequence bigint,
    handlers smallint[] NOT NULL,
    type text NOT NULL,
    source text NOT NULL,
    key text,
    correlation_id bytea,
    causation_id bytea,
    headers json,
    payload json NOT NULL
);
CREATE TABLE public.relaybus_handlers (
    id smallint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    owners bytea NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    CONSTRAINT relaybus_handlers_owners_check CHECK ((length(owners) = 256))
)
WITH (fillfactor='50');
CREATE TABLE public.relaybus_meta (
    name text NOT NULL,
    value bigint NOT NULL
);
CREATE SEQUENCE public.relaybus_numbers
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.relaybus_sessions (
    owner text NOT NULL COLLATE pg_catalog."C",
    no smallint NOT NULL,
    epoch bigint NOT NULL,
    turn bigint DEFAULT 0 NOT NULL,
    lease_expires_at timestamp with time zone NOT NULL,
    scan_to timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    handlers smallint[] NOT NULL,
    wants boolean DEFAULT false NOT NULL,
    in_flight bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    CONSTRAINT relaybus_sessions_no_check CHECK (((no >= 1) AND (no <= 255)))
)
WITH (fillfactor='20');
ALTER TABLE ONLY public.relaybus_sessions ALTER COLUMN in_flight SET STORAGE MAIN;
INSERT INTO public.relaybus_completed_deliveries VALUES (1, 4439, 0, '2026-12-26 01:33:27.409024+00', '2026-12-26 01:33:27.523635+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (5, 26269, 0, '2026-12-26 01:33:27.436196+00', '2026-12-26 01:33:27.523635+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (6, 4439, 0, '2026-12-26 01:33:27.44027+00', '2026-12-26 01:33:27.532455+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (12, 26269, 0, '2026-12-26 01:33:27.446865+00', '2026-12-26 01:33:27.532455+00', '\x00646561642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (2, 26269, 0, '2026-12-26 01:33:27.409024+00', '2026-12-26 01:33:27.535801+00', '\x00636f6d706c657465642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (4, 4439, 0, '2026-12-26 01:33:27.436196+00', '2026-12-26 01:33:27.535801+00', '\x0000636f6d706c657465642d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (7, 26269, 0, '2026-12-26 01:33:27.44027+00', '2026-12-26 01:33:27.538499+00', '\x0000696e626f782d636f6d706c65746564');
INSERT INTO public.relaybus_completed_deliveries VALUES (9, 26269, 0, '2026-12-26 01:33:27.444159+00', '2026-12-26 01:33:27.538499+00', '\x00646561642d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (17, 26269, 0, '2026-12-26 01:33:27.451573+00', '2026-12-26 01:33:27.546516+00', '\x007265747279696e672d6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (20, 26269, 0, '2026-12-26 01:33:27.452426+00', '2026-12-26 01:33:27.547479+00', '\x0000626568696e642d7265747279696e67');
INSERT INTO public.relaybus_completed_deliveries VALUES (14, 26269, 0, '2026-12-26 01:33:27.44769+00', '2026-12-26 01:33:27.552647+00', '\x007265747279696e672d756e6b65796564');
INSERT INTO public.relaybus_completed_deliveries VALUES (23, 26269, 0, '2026-12-26 01:33:27.571752+00', '2026-12-26 01:33:27.680463+00', '\x00696e2d666c696768742d756e6b65796564');
INSERT INTO public.relaybus_deliveries VALUES (8, '2026-12-26 01:33:27.444159+00', NULL, NULL, '2026-12-26 01:33:27.54406+00', 1, 1, 0, 4439, true, '\x00646561642d756e6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}');
INSERT INTO public.relaybus_deliveries VALUES (13, '2505-12-08 17:44:36.637784+00', NULL, NULL, '2026-12-26 01:33:27.550241+00', 1, 1, 228, 4439, false, '\x007265747279696e672d756e6b65796564', '{"name":"Error","message":"bank answered 503"}');
INSERT INTO public.relaybus_deliveries VALUES (11, '2026-12-26 01:33:27.446865+00', 10, -6504285934939959961, '2026-12-26 01:33:27.561166+00', 1, 1, 161, 4439, true, '\x00646561642d6b65796564', '{"name":"NonRetryableError","message":"the handler gave up without a retry: account is closed","code":"RELAYBUS_NON_RETRYABLE"}');
INSERT INTO public.relaybus_deliveries VALUES (16, '3583-09-08 10:26:00.158066+00', 15, 5241119995215517095, '2026-12-26 01:33:27.561166+00', 1, 1, 217, 4439, false, '\x007265747279696e672d6b65796564', '{"name":"Error","message":"bank answered 503"}');
INSERT INTO public.relaybus_deliveries VALUES (19, '2026-12-26 01:33:27.452426+00', 18, 5241119995215517095, NULL, 1, 0, 217, 4439, false, '\x0000626568696e642d7265747279696e67', NULL);
INSERT INTO public.relaybus_deliveries VALUES (22, '2026-12-26 01:33:27.571752+00', NULL, NULL, NULL, 0, 0, 9, 4439, false, '\x00696e2d666c696768742d756e6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (25, '2026-12-26 01:33:27.578198+00', 24, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x0000696e2d666c696768742d6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (26, '2026-12-26 01:33:27.578198+00', 24, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x0000696e2d666c696768742d6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (28, '2026-12-26 01:33:27.578924+00', 27, 6467105623198495495, NULL, 0, 0, 102, 4439, false, '\x00626568696e642d696e2d666c69676874', NULL);
INSERT INTO public.relaybus_deliveries VALUES (29, '2026-12-26 01:33:27.578924+00', 27, 6467105623198495495, NULL, 0, 0, 102, 26269, false, '\x00626568696e642d696e2d666c69676874', NULL);
INSERT INTO public.relaybus_deliveries VALUES (32, '2026-12-26 01:33:27.692827+00', 31, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d33', NULL);
INSERT INTO public.relaybus_deliveries VALUES (33, '2026-12-26 01:33:27.692827+00', 31, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d33', NULL);
INSERT INTO public.relaybus_deliveries VALUES (35, '2026-12-26 01:33:27.695042+00', 34, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d31', NULL);
INSERT INTO public.relaybus_deliveries VALUES (36, '2026-12-26 01:33:27.695042+00', 34, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d31', NULL);
INSERT INTO public.relaybus_deliveries VALUES (38, '2026-12-26 01:33:27.698316+00', 37, 5971387000928143420, NULL, 0, 0, 149, 4439, false, '\x0070656e64696e672d32', NULL);
INSERT INTO public.relaybus_deliveries VALUES (39, '2026-12-26 01:33:27.698316+00', 37, 5971387000928143420, NULL, 0, 0, 149, 26269, false, '\x0070656e64696e672d32', NULL);
INSERT INTO public.relaybus_deliveries VALUES (40, '2026-12-26 01:33:27.699399+00', NULL, NULL, NULL, 0, 0, 37, 4439, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL);
INSERT INTO public.relaybus_deliveries VALUES (41, '2026-12-26 01:33:27.699399+00', NULL, NULL, NULL, 0, 0, 37, 26269, false, '\x0193d2b11c407c3a9f552a41c0e7d8b1', NULL);
INSERT INTO public.relaybus_deliveries VALUES (42, '2026-12-26 01:33:27.700159+00', NULL, NULL, NULL, 0, 0, 203, 4439, false, '\x00696e626f782d70656e64696e67', NULL);
INSERT INTO public.relaybus_deliveries VALUES (43, '2026-12-26 01:33:27.700159+00', NULL, NULL, NULL, 0, 0, 203, 26269, false, '\x00696e626f782d70656e64696e67', NULL);
INSERT INTO public.relaybus_deliveries VALUES (44, '4025-08-28 01:33:27.700904+00', NULL, NULL, NULL, 0, 0, 38, 4439, false, '\x000064656c617965642d756e6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (45, '4025-08-28 01:33:27.700904+00', NULL, NULL, NULL, 0, 0, 38, 26269, false, '\x000064656c617965642d756e6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (47, '4025-08-28 01:33:27.701399+00', 46, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x0064656c617965642d6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (48, '4025-08-28 01:33:27.701399+00', 46, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x0064656c617965642d6b65796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (50, '2026-12-26 01:33:27.702024+00', 49, 6000974774657857337, NULL, 0, 0, 61, 4439, false, '\x00626568696e642d64656c61796564', NULL);
INSERT INTO public.relaybus_deliveries VALUES (51, '2026-12-26 01:33:27.702024+00', 49, 6000974774657857337, NULL, 0, 0, 61, 26269, false, '\x00626568696e642d64656c61796564', NULL);
INSERT INTO public.relaybus_events VALUES ('\x00636f6d706c657465642d756e6b65796564', '2026-12-26 01:33:27.409024+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":0,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0000636f6d706c657465642d6b65796564', '2026-12-26 01:33:27.436196+00', NULL, 3, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":1,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0000696e626f782d636f6d706c65746564', '2026-12-26 01:33:27.44027+00', '2026-12-26 01:33:27.44001+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":2,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00646561642d756e6b65796564', '2026-12-26 01:33:27.444159+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":3,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00646561642d6b65796564', '2026-12-26 01:33:27.446865+00', NULL, 10, '{4439,26269}', 'entry.booked.v1', 'writer', 'dead', NULL, NULL, '{"tenant":"acmé"}', '{"position":4,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d756e6b65796564', '2026-12-26 01:33:27.44769+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":5,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x007265747279696e672d6b65796564', '2026-12-26 01:33:27.451573+00', NULL, 15, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":6,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0000626568696e642d7265747279696e67', '2026-12-26 01:33:27.452426+00', NULL, 18, '{4439,26269}', 'entry.booked.v1', 'writer', 'retrying', NULL, NULL, '{"tenant":"acmé"}', '{"position":7,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00696e2d666c696768742d756e6b65796564', '2026-12-26 01:33:27.571752+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":8,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0000696e2d666c696768742d6b65796564', '2026-12-26 01:33:27.578198+00', NULL, 24, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":9,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d696e2d666c69676874', '2026-12-26 01:33:27.578924+00', NULL, 27, '{4439,26269}', 'entry.booked.v1', 'writer', 'in-flight', NULL, NULL, '{"tenant":"acmé"}', '{"position":10,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d33', '2026-12-26 01:33:27.692827+00', NULL, 31, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":11,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d31', '2026-12-26 01:33:27.695042+00', NULL, 34, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":12,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0070656e64696e672d32', '2026-12-26 01:33:27.698316+00', NULL, 37, '{4439,26269}', 'entry.booked.v1', 'writer', 'pending', NULL, NULL, '{"tenant":"acmé"}', '{"position":13,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0193d2b11c407c3a9f552a41c0e7d8b1', '2026-12-26 01:33:27.699399+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":14,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00696e626f782d70656e64696e67', '2026-12-26 01:33:27.700159+00', '2026-12-26 01:33:27.700184+00', NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":15,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x000064656c617965642d756e6b65796564', '2026-12-26 01:33:27.700904+00', NULL, NULL, '{4439,26269}', 'entry.booked.v1', 'writer', NULL, NULL, NULL, '{"tenant":"acmé"}', '{"position":16,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x0064656c617965642d6b65796564', '2026-12-26 01:33:27.701399+00', NULL, 46, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":17,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_events VALUES ('\x00626568696e642d64656c61796564', '2026-12-26 01:33:27.702024+00', NULL, 49, '{4439,26269}', 'entry.booked.v1', 'writer', 'delayed', NULL, NULL, '{"tenant":"acmé"}', '{"position":18,"note":"Zoë''s \"note\" 😀 \\"}');
INSERT INTO public.relaybus_handlers VALUES (4439, 'ledger', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 3);
INSERT INTO public.relaybus_handlers VALUES (26269, 'mailer', '\x01010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101010101', 3);
INSERT INTO public.relaybus_meta VALUES ('version', 1);
INSERT INTO public.relaybus_meta VALUES ('slack_seconds', 3600);
INSERT INTO public.relaybus_sessions VALUES ('writer-027a617d2237a6c9c7f4e5c44c95357a', 1, 30, 3, '2026-12-26 01:33:32.612555+00', '2026-12-26 01:33:27.680463+00', '{4439,26269}', false, '{22,25,28}');
SELECT pg_catalog.setval('public.relaybus_numbers', 51, true);
ALTER TABLE ONLY public.relaybus_completed_deliveries
    ADD CONSTRAINT relaybus_completed_deliveries_pkey PRIMARY KEY (event_id, handler);
ALTER TABLE ONLY public.relaybus_event_completions
    ADD CONSTRAINT relaybus_event_completions_pkey PRIMARY KEY (event_id);
ALTER TABLE ONLY public.relaybus_events
    ADD CONSTRAINT relaybus_events_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.relaybus_handlers
    ADD CONSTRAINT relaybus_handlers_name_key UNIQUE (name);
ALTER TABLE ONLY public.relaybus_handlers
    ADD CONSTRAINT relaybus_handlers_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.relaybus_meta
    ADD CONSTRAINT relaybus_meta_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.relaybus_sessions
    ADD CONSTRAINT relaybus_sessions_no_key UNIQUE (no);
ALTER TABLE ONLY public.relaybus_sessions
    ADD CONSTRAINT relaybus_sessions_pkey PRIMARY KEY (owner);
CREATE INDEX relaybus_completed_listed ON public.relaybus_completed_deliveries USING btree (id);
CREATE INDEX relaybus_deliveries_dead_ended ON public.relaybus_deliveries USING btree (updated_at, id) WHERE dead;
CREATE INDEX relaybus_deliveries_dead_listed ON public.relaybus_deliveries USING btree (id) WHERE dead;
CREATE UNIQUE INDEX relaybus_deliveries_due_keyed ON public.relaybus_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NOT NULL));
CREATE UNIQUE INDEX relaybus_deliveries_due_unkeyed ON public.relaybus_deliveries USING btree (handler, available_at, id) WHERE ((NOT dead) AND (key IS NULL));
CREATE INDEX relaybus_deliveries_keys ON public.relaybus_deliveries USING btree (handler, key, sequence) WHERE ((NOT dead) AND (key IS NOT NULL));
CREATE INDEX relaybus_events_created ON public.relaybus_events USING brin (created_at) WITH (pages_per_range='32', autosummarize='on');
