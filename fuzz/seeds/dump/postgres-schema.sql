SET client_encoding = 'LATIN1';
ALTER TABLE IF EXISTS ONLY public.kids DROP CONSTRAINT IF EXISTS kids_parent_fkey;
DROP TABLE IF EXISTS public.kids;
CREATE DOMAIN public.year AS integer CHECK (VALUE > 0);
CREATE TYPE public.mood AS ENUM ('sad', 'ok');
CREATE FUNCTION public.f() RETURNS void LANGUAGE sql AS $_$ SELECT $1; INSERT INTO public.kids VALUES (7, 7); $_$;
CREATE PROCEDURE public.p() LANGUAGE sql BEGIN ATOMIC
 SELECT CASE WHEN true THEN 1 END;
 INSERT INTO public.kids (id) VALUES (8);
END;
CREATE TABLE public.kids (id integer NOT NULL, parent uuid, CONSTRAINT small CHECK ((id < 99)));
CREATE TABLE public."Parents" (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    key character varying(9) DEFAULT 'it''s'::character varying NOT NULL,
    born public.year DEFAULT '-1'::integer,
    mood public.mood DEFAULT 'ok'::public.mood,
    ok boolean DEFAULT true,
    at timestamp(3) with time zone DEFAULT timezone('utc'::text, now()),
    due date DEFAULT (now() + '1 day'::interval),
    twice integer GENERATED ALWAYS AS ((born * 2)) STORED,
    big numeric
);
CREATE TABLE audit.kids (n integer);
CREATE TABLE public.log (n integer, t text) PARTITION BY RANGE (n);
CREATE TABLE public.log_1 (t text, n integer);
ALTER TABLE ONLY public.log ATTACH PARTITION public.log_1 FOR VALUES FROM (0) TO (9);
CREATE SEQUENCE public.kids_id_seq;
ALTER TABLE ONLY public.kids ALTER COLUMN id SET DEFAULT nextval('public.kids_id_seq'::regclass);
CREATE VIEW public.v AS SELECT 1;
CREATE RULE r AS ON DELETE TO public.kids DO (SELECT 1; INSERT INTO public.kids VALUES (9, NULL););
INSERT INTO public.kids OVERRIDING SYSTEM VALUE VALUES (1, 'a'), (2, 'lost');
INSERT INTO public."Parents" VALUES ('a', E'x\ty\351', -5, 'sad', false, '2024-01-01 00:30:00.5+05:30', 'infinity', DEFAULT, 1234567890.0123456789);
COPY audit.kids (n) FROM stdin;
3
\.
INSERT INTO public.log_1 VALUES ('C:\temp', 4);
SELECT pg_catalog.setval('public.kids_id_seq', 40, true);
ALTER TABLE ONLY public.kids ADD CONSTRAINT kids_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public."Parents" ADD CONSTRAINT "Parents_pkey" PRIMARY KEY (id);
ALTER TABLE ONLY public."Parents" ADD CONSTRAINT one_key UNIQUE (key, born);
CREATE INDEX by_parent ON public.kids USING btree (parent DESC NULLS LAST);
CREATE INDEX by_lower ON public."Parents" USING btree (lower((key)::text));
CREATE UNIQUE INDEX partial ON public.kids USING btree (parent) WHERE (id > 5);
ALTER TABLE ONLY public.kids ADD CONSTRAINT kids_parent_fkey FOREIGN KEY (parent) REFERENCES public."Parents"(id) ON DELETE CASCADE NOT VALID;
GRANT ALL ON TABLE public.kids TO app;
